//! The differences between a mirror's source and target cluster, and how each one affects a *move*:
//! the promotion of topics, or `hutong mirror move-group`.

use anyhow::{Result, bail};

use super::wait::Hopeless;
use crate::complain;

/// How many differences one error message lists at most.
const NAMED: usize = 5;

/// How a difference between the two clusters affects `promote` and `move-group`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Effect {
    /// The command fails at once, because only an operator can remove the difference.
    Blocks,
    /// The command waits, because the difference may go away by itself.
    Waits,
    /// The command goes on, and warns the operator that the difference stays.
    Note,
    /// The command removes the difference itself, by copying what the target lacks.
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
    /// The topic that differs, or `None` if the difference concerns all mirrored topics.
    pub topic: Option<String>,
    pub text: String,
}

#[derive(Debug, Default)]
pub struct Differences {
    pub all: Vec<Difference>,
}

impl Differences {
    pub fn add(&mut self, effect: Effect, topic: Option<&str>, text: String) {
        self.all.push(Difference { effect, topic: topic.map(str::to_owned), text });
    }

    fn texts(&self, effect: Effect) -> impl Iterator<Item = &str> {
        self.all
            .iter()
            .filter(move |difference| difference.effect == effect)
            .map(|difference| difference.text.as_str())
    }

    /// Returns an error that lists the differences with this effect, if there are any.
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

    /// Prints a warning for each difference that stays after the command, which is each
    /// [`Effect::Note`].
    pub fn tell_notes(&self) {
        self.texts(Effect::Note).for_each(complain);
    }
}
