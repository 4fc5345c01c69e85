//! Kafka's error codes as parts of sentences.

use kafka_protocol::ResponseError;
use kafka_protocol::protocol::StrBytes;

use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::text::printable;

#[derive(Debug, thiserror::Error)]
#[error("{said}")]
struct ServerError {
    code: i16,
    said: String,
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

/// The name of an error code, with the cure if the code is about ACLs.
pub fn explained(code: i16) -> String {
    server_error(code, None)
}

/// The server's error: its name, its message if there is one, and the cure if it is about ACLs.
pub fn server_error(code: i16, message: Option<&StrBytes>) -> String {
    let name = error_name(code);
    let said = match message.map(|message| printable(message.trim())) {
        Some(message) if !message.is_empty() => format!("{name}: {message}"),
        _ => name,
    };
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
    anyhow::ensure!(code == 0, ServerError { code, said: server_error(code, message) });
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
