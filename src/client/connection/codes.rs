//! Kafka's error codes as parts of sentences. Commands print a code's name before its cause and
//! cure, since people search for it. The web UI leaves the name out.

use kafka_protocol::ResponseError;
use kafka_protocol::protocol::StrBytes;

use super::meanings::meaning;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::text::printable;

#[derive(Debug, thiserror::Error)]
#[error("{}: {words}", error_name(*.code))]
struct ServerError {
    code: i16,
    words: String,
}

/// Kafka's name of an error code, as its documentation spells it.
pub fn error_name(code: i16) -> String {
    let Some(error) = ResponseError::try_from_code(code) else {
        return "NONE".to_owned();
    };
    if let ResponseError::Unknown(code) = error {
        return format!("error code {code}");
    }
    let mut name = String::new();
    for letter in error.to_string().chars() {
        if letter.is_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.push(letter.to_ascii_uppercase());
    }
    name
}

/// The name of an error code, with its cause and cure.
pub fn explained(code: i16) -> String {
    server_error(code, None)
}

/// The cause and the cure of an error code, without its name.
pub fn in_words(code: i16) -> String {
    words(code, None)
}

/// The server's error: its name, and its message or else the code's cause and cure.
pub fn server_error(code: i16, message: Option<&StrBytes>) -> String {
    ServerError { code, words: words(code, message) }.to_string()
}

/// An error with all its causes, like `{error:#}`, but without the name of a code from [`check`].
pub fn without_code(error: &anyhow::Error) -> String {
    let parts = error.chain().map(|part| match part.downcast_ref::<ServerError>() {
        Some(refusal) => refusal.words.clone(),
        None => part.to_string(),
    });
    Vec::from_iter(parts).join(": ")
}

/// The server's message, with the cure if it is about ACLs. Without a message, the code's meaning.
fn words(code: i16, message: Option<&StrBytes>) -> String {
    let said = message.map(|message| printable(message.trim())).unwrap_or_default();
    if said.is_empty() {
        return cure(code).unwrap_or_else(|| meaning(ErrorCode(code)));
    }
    // Hutong's own error messages may already name the command that helps, so no advice is added to
    // those.
    let has_cure =
        ["hutong acl", "hutong cluster upgrade"].iter().any(|command| said.contains(command));
    match cure(code).filter(|_| !has_cure) {
        Some(cure) => format!("{}; {cure}", said.trim_end_matches('.')),
        None => said,
    }
}

/// Turns the error code of a response into a result.
pub fn check(code: i16, message: Option<&StrBytes>) -> anyhow::Result<()> {
    anyhow::ensure!(code == 0, ServerError { code, words: words(code, message) });
    Ok(())
}

/// The code behind an error of [`check`].
pub fn code_of(error: &anyhow::Error) -> Option<ErrorCode> {
    error.downcast_ref::<ServerError>().map(|error| ErrorCode(error.code))
}

/// Whether a code says that the user lacks a right.
pub fn is_denial(code: ErrorCode) -> bool {
    denied_resource(code).is_some()
}

/// The option of `hutong acl` for the resource on which a right is missing.
fn denied_resource(code: ErrorCode) -> Option<&'static str> {
    match code {
        ErrorCode::TOPIC_AUTHORIZATION_FAILED => Some("--topic NAME"),
        ErrorCode::GROUP_AUTHORIZATION_FAILED => Some("--group NAME"),
        ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED => Some("--transactional-id ID"),
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED => Some("--cluster"),
        _ => None,
    }
}

fn cure(code: i16) -> Option<String> {
    if ErrorCode(code) == ErrorCode::SECURITY_DISABLED {
        return Some("'hutong acl enable' turns ACLs on".into());
    }
    let resource = denied_resource(ErrorCode(code))?;
    Some(format!(
        "the user lacks a right, which an administrator gives with 'hutong acl allow USER \
         OPERATION {resource}'"
    ))
}
