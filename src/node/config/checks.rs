//! The error of a wrong setting, and the checks that several settings share.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::{fmt, io};

/// Why a node can't start with its settings.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// A setting is invalid. The command then exits with code 2.
    #[error("{0}")]
    Invalid(String),
    /// A host name can't be resolved. That may work later, so a supervisor should restart the node.
    #[error("{0}. Check the name, or start again when the name server answers.")]
    Lookup(String),
}

/// Resolves `HOST:PORT`. While a machine boots, its resolver may report any name as unknown. So a
/// failed lookup is always a temporary error, and not a wrong setting.
pub(super) fn look_up(
    flag: &str,
    text: &str,
    wrong: impl Fn(&str) -> ConfigError,
) -> Result<Vec<SocketAddr>, ConfigError> {
    let is_name = |letter: char| letter.is_alphanumeric() || "-._".contains(letter);
    let has_name = text
        .rsplit_once(':')
        .is_some_and(|(host, _)| host.chars().all(is_name) && host.contains(char::is_alphabetic));
    match text.to_socket_addrs().map(Vec::from_iter) {
        Ok(found) if found.is_empty() => Err(wrong("the name has no address")),
        Ok(found) => Ok(found),
        Err(error) if has_name && error.kind() != io::ErrorKind::InvalidInput => {
            Err(ConfigError::Lookup(format!("can't look up {text} for {flag}: {error}")))
        }
        Err(error) => Err(wrong(&error.to_string())),
    }
}

/// Returns `value` or the default, if it is within the limits.
pub(super) fn within<T: PartialOrd + fmt::Display>(
    flag: &str,
    value: Option<T>,
    default: T,
    min: T,
    max: T,
) -> Result<T, ConfigError> {
    let value = value.unwrap_or(default);
    if value < min || value > max {
        return Err(ConfigError::Invalid(format!(
            "{flag} is {value}; it must be from {min} to {max}: choose a number in between."
        )));
    }
    Ok(value)
}

/// Reads the address of an HTTP server. An error shows `port` in its examples.
pub(super) fn http_address(flag: &str, text: &str, port: u16) -> Result<SocketAddr, ConfigError> {
    let wrong = |why: &str| {
        ConfigError::Invalid(format!(
            "{flag} {text} is not an address to listen on: {why}. Write it as 127.0.0.1:{port}, \
             [::1]:{port} or name:{port}."
        ))
    };
    Ok(look_up(flag, text, wrong)?[0])
}

/// The items of a list, without the spaces around them.
pub(super) fn items(list: &str, divider: char) -> impl Iterator<Item = &str> {
    list.split(divider).map(str::trim).filter(|item| !item.is_empty())
}

/// Finds the choice that an option's value names, in any letter case.
pub(super) fn one_of<T: Copy, const N: usize>(
    flag: &str,
    typed: &str,
    choices: [(&str, T); N],
) -> Result<T, ConfigError> {
    let found = choices.iter().find(|(name, _)| name.eq_ignore_ascii_case(typed.trim()));
    found.map(|(_, choice)| *choice).ok_or_else(|| {
        let names = choices.map(|(name, _)| name).join(", ");
        ConfigError::Invalid(format!("{flag} {typed:?} isn't offered: choose from {names}."))
    })
}

/// Whether the host of a URL is this machine.
pub(super) fn is_loopback(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host.eq_ignore_ascii_case("localhost") || address.is_ok_and(|ip| ip.is_loopback())
}
