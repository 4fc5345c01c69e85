//! The ways in which a target differs from its source, and what each means for a move.

use anyhow::{Result, bail};

use super::wait::Hopeless;
use crate::cli::complain;

/// How many differences an error names.
const NAMED: usize = 5;

/// What a move does about a difference.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Effect {
    /// An operator must act.
    Blocks,
    /// It may pass by itself.
    Waits,
    /// It stays, and the operator is told.
    Note,
    /// The move copies what is missing.
    Pending,
}

impl Effect {
    pub fn name(self) -> &'static str {
        ["blocks", "waits", "note", "pending"][self as usize]
    }
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Difference {
    pub effect: Effect,
    /// `None` if it is about all copies.
    pub topic: Option<String>,
    pub text: String,
}

#[derive(Debug, Default)]
pub struct Differences(pub Vec<Difference>);

impl Differences {
    pub fn add(&mut self, effect: Effect, topic: Option<&str>, text: String) {
        self.0.push(Difference { effect, topic: topic.map(str::to_owned), text });
    }

    fn texts(&self, effect: Effect) -> impl Iterator<Item = &str> {
        self.0.iter().filter(move |it| it.effect == effect).map(|it| it.text.as_str())
    }

    /// Fails with the differences that have this effect.
    pub fn refuse(&self, effect: Effect) -> Result<()> {
        let mut text = Vec::from_iter(self.texts(effect).take(NAMED)).join("; ");
        if let more @ 1.. = self.texts(effect).skip(NAMED).count() {
            text += &format!("; and {more} more, which 'hutong mirror status' shows");
        }
        match effect {
            _ if text.is_empty() => Ok(()),
            Effect::Blocks => bail!(Hopeless(text)),
            _ => bail!(text),
        }
    }

    /// Prints those that stay.
    pub fn tell_notes(&self) {
        self.texts(Effect::Note).for_each(complain);
    }
}
