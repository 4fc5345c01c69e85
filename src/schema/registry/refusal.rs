//! Why the registry doesn't carry out a request. Clients act on the codes, which are Confluent's.

/// The kind of a refusal, with its number in the API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Code {
    Incompatible = 409,
    Denied = 40301,
    NoSubject = 40401,
    NoVersion = 40402,
    NoSchema = 40403,
    SubjectIsDeleted = 40404,
    SubjectIsLive = 40405,
    VersionIsDeleted = 40406,
    VersionIsLive = 40407,
    NoConfig = 40408,
    NoMode = 40409,
    InvalidSchema = 42201,
    InvalidVersion = 42202,
    InvalidLevel = 42203,
    InvalidMode = 42204,
    NotPermitted = 42205,
    IsReferenced = 42206,
    OtherId = 42207,
    InvalidSubject = 42208,
    TooLarge = 42209,
    InvalidRules = 42210,
    Store = 50001,
    Timeout = 50002,
}

/// A refusal, with its cause and its cure. Some clients match the first words of a message, so
/// those are the same as in other registries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub code: Code,
    pub why: String,
}

impl Code {
    /// A refusal of this kind.
    pub fn because(self, why: impl Into<String>) -> Refusal {
        Refusal { code: self, why: why.into() }
    }
}

impl Refusal {
    /// The refusal for a subject without versions.
    pub fn no_subject(subject: &str) -> Refusal {
        Code::NoSubject.because(format!("Subject '{subject}' not found."))
    }

    pub(super) fn invalid_schema(why: impl std::fmt::Display) -> Refusal {
        Code::InvalidSchema.because(format!("Invalid schema: {why}"))
    }
}
