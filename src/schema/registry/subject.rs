//! The names of subjects. `:.team:orders-value` is the subject `orders-value` in the *context*
//! `.team`. Each context has ids of its own.

use std::borrow::Cow;

use super::limits::REGISTRY_SUBJECT_BYTES_MAX;
use super::refusal::{Code, Refusal};

/// The context of a name without one.
pub const DEFAULT_CONTEXT: &str = ".";
/// The name of the settings that count in all contexts.
pub(super) const ALL_CONTEXTS: &str = ":.__GLOBAL:";

/// The context of a name, and the name within it. That is empty if only a context is named.
pub fn split(name: &str) -> (&str, &str) {
    match name.strip_prefix(':').filter(|rest| rest.starts_with('.')) {
        Some(rest) => rest.split_once(':').unwrap_or((rest, "")),
        None => (DEFAULT_CONTEXT, name),
    }
}

/// The whole name of a subject in a context.
pub fn join<'a>(context: &str, name: &'a str) -> Cow<'a, str> {
    match context {
        DEFAULT_CONTEXT => name.into(),
        _ => format!(":{context}:{name}").into(),
    }
}

/// The name as it is stored, for one that was written in `context`. A name may have its own.
pub fn resolve<'a>(context: &str, name: &'a str) -> Cow<'a, str> {
    let mut context = context;
    let mut name = name;
    // The default context isn't written, so another one behind it would count when it is read.
    while name.starts_with(":.") {
        (context, name) = split(name);
        if context != DEFAULT_CONTEXT {
            break;
        }
    }
    join(context, name)
}

/// The topic whose ACLs count for a subject. `None` if only a context is named.
pub fn topic_of(subject: &str) -> Option<&str> {
    let (_, name) = split(subject);
    let topic = name.strip_suffix("-value").or_else(|| name.strip_suffix("-key"));
    topic.filter(|topic| !topic.is_empty()).or(Some(name).filter(|name| !name.is_empty()))
}

/// Refuses a name under which nothing new may be stored.
pub(super) fn check(subject: &str) -> Result<(), Refusal> {
    let (_, name) = split(subject);
    let why = if subject.len() > REGISTRY_SUBJECT_BYTES_MAX {
        format!("has more than {REGISTRY_SUBJECT_BYTES_MAX} bytes")
    } else if subject.contains(char::is_control) {
        "has a control character".to_owned()
    } else if ["*", "__GLOBAL", "__EMPTY"].contains(&name) || name.starts_with(':') {
        "is reserved".to_owned()
    } else {
        return Ok(());
    };
    Err(Code::InvalidSubject.because(format!("The subject's name {why}: choose another one.")))
}
