//! The error of a wrong setting, and the checks that several settings share.

use std::fmt;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};

/// An invalid setting. The command line exits with code 2 for these.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(pub String);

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
        return Err(ConfigError(format!(
            "{flag} is {value}; it must be from {min} to {max}: choose a number in between."
        )));
    }
    Ok(value)
}

/// Reads the address of an HTTP server. An error shows `port` in its examples.
pub(super) fn http_address(flag: &str, text: &str, port: u16) -> Result<SocketAddr, ConfigError> {
    let wrong = |why: String| {
        ConfigError(format!(
            "{flag} {text} is not an address to listen on: {why}. Write it as 127.0.0.1:{port}, \
             [::1]:{port} or name:{port}."
        ))
    };
    let mut found = text.to_socket_addrs().map_err(|error| wrong(error.to_string()))?;
    found.next().ok_or_else(|| wrong("the name has no address".to_string()))
}

/// The items of a list, without the spaces around them.
pub(super) fn items(list: &str, divider: char) -> impl Iterator<Item = &str> {
    list.split(divider).map(str::trim).filter(|item| !item.is_empty())
}

/// The choice with this name, in any letter case.
pub(super) fn one_of<T: Copy, const N: usize>(
    flag: &str,
    typed: &str,
    choices: [(&str, T); N],
) -> Result<T, ConfigError> {
    let found = choices.iter().find(|(name, _)| name.eq_ignore_ascii_case(typed.trim()));
    found.map(|(_, choice)| *choice).ok_or_else(|| {
        let names = choices.map(|(name, _)| name).join(", ");
        ConfigError(format!("{flag} {typed:?} isn't offered: choose from {names}."))
    })
}

/// Whether the host of a URL is this machine.
pub(super) fn is_loopback(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host.eq_ignore_ascii_case("localhost") || address.is_ok_and(|it| it.is_loopback())
}
