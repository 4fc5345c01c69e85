//! Reads the property `sasl.jaas.config`: `MODULE required name="value" ...;`.
//!
//! Errors repeat nothing of the text, because any part of it may be a password.

use std::collections::BTreeMap;

use anyhow::{Context, Result};

use hutong_protocol::security::names::Mechanism;

/// The entry of one login module.
#[derive(Default)]
pub(crate) struct Jaas {
    /// The mechanism, if the module has only one.
    pub mechanism: Option<Mechanism>,
    pub options: BTreeMap<String, String>,
}

/// Reads the value of the property.
pub fn read(text: &str) -> Result<Jaas> {
    entry(text).context(
        "sasl.jaas.config must have the form MODULE required username=\"NAME\" \
         password=\"PASSWORD\"; with a backslash at the end of each line but its last",
    )
}

fn entry(mut rest: &str) -> Option<Jaas> {
    let module = word(&mut rest)?;
    let flag = word(&mut rest)?.to_ascii_lowercase();
    if !matches!(&*flag, "required" | "requisite" | "sufficient" | "optional") {
        return None;
    }
    let mechanism = match module.rsplit('.').next()? {
        "PlainLoginModule" => Some(Mechanism::Plain),
        "OAuthBearerLoginModule" => Some(Mechanism::OauthBearer),
        _ => None,
    };
    let mut options = BTreeMap::new();
    while rest.trim() != ";" {
        let name = word(&mut rest)?;
        rest = rest.trim_start().strip_prefix('=')?;
        options.insert(name, word(&mut rest)?);
    }
    Some(Jaas { mechanism, options })
}

/// Takes the next word, which may be in quotes.
fn word(rest: &mut &str) -> Option<String> {
    let text = rest.trim_start();
    let mut letters = text.chars();
    let quote = letters.next()?;
    if !matches!(quote, '"' | '\'') {
        let end = text.find(|c: char| c.is_whitespace() || matches!(c, '=' | ';'))?;
        *rest = &text[end..];
        // A word processor's quotes would silently become a part of the password.
        let is_word = end > 0 && !('\u{2018}'..='\u{201f}').contains(&quote);
        return is_word.then(|| text[..end].to_owned());
    }
    let mut word = String::new();
    loop {
        word.push(match letters.next()? {
            '\\' => match letters.next()? {
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                escaped => escaped,
            },
            letter if letter == quote => break,
            letter => letter,
        });
    }
    *rest = letters.as_str();
    Some(word)
}
