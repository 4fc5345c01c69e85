//! Where a node listens, and which address clients are told.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use super::checks::{ConfigError, look_up};
use super::peers::{Peer, host_and_port};
use hutong_core::shard::boundary::endpoints::SHARD_IN_HOST;

/// Where a node listens if it is alone.
const LISTEN_DEFAULT: &str = "127.0.0.1:9092";

/// The options with which an address was typed, up to the address itself. Errors quote them.
#[derive(Clone, Copy)]
pub(super) struct Typed<'a> {
    pub listen: &'a str,
    pub advertise: &'a str,
}

impl Typed<'_> {
    fn flag(option: &str) -> &str {
        option.split(' ').next().unwrap_or(option)
    }
}

/// Where a listener listens, and which address its clients are told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reach {
    /// The addresses of shard 0, all with the same port. IPv4 comes first.
    pub listen: Vec<SocketAddr>,
    pub advertise_host: String,
    /// `None` means the port on which the node listens.
    pub advertise_port: Option<u16>,
}

impl Reach {
    /// Whether all shards share one port, and are told apart by their names.
    pub fn has_one_port(&self) -> bool {
        self.advertise_host.contains(SHARD_IN_HOST)
    }

    /// The name by which a TLS handshake asks for a shard, if all shards share one port.
    pub fn name_of(&self, shard: u16) -> Option<String> {
        self.has_one_port().then(|| self.advertise_host.replace(SHARD_IN_HOST, &shard.to_string()))
    }

    /// How many ports the listener needs for this many shards.
    pub(crate) fn ports(&self, shards: u16) -> u16 {
        if self.has_one_port() { 1 } else { shards }
    }

    /// Reads `--listen`, and the address that clients are told by the option `advertised_by`. `own`
    /// is this node in `--peers`.
    ///
    /// # Errors
    /// A message that names the invalid address.
    pub fn new(
        listen: Option<String>,
        advertise: Option<&str>,
        advertised_by: &str,
        own: Option<&Peer>,
        shards: u16,
    ) -> Result<Reach, ConfigError> {
        let (typed_at, text) = match (&listen, own) {
            (Some(listen), _) => ("--listen ", listen.clone()),
            (None, Some(own)) => ("--peers ", own.address()),
            (None, None) => ("--listen ", LISTEN_DEFAULT.to_string()),
        };
        let advertised_by = format!("{advertised_by} ");
        let typed = Typed { listen: typed_at, advertise: &advertised_by };
        let mut found = addresses(typed, &text)?;
        let port = found[0].port();
        if listen.is_none() && found == [SocketAddr::from((Ipv4Addr::LOCALHOST, port))] {
            // Clients that are told `localhost` may use either address.
            found.push(SocketAddr::from((Ipv6Addr::LOCALHOST, port)));
        }
        if let Some(own) = own.filter(|own| own.port != port) {
            return Err(ConfigError::Invalid(format!(
                "--listen {text} and {own} in --peers have different ports: this node must listen \
                 where the others look for it."
            )));
        }
        check_last(typed.listen, port, shards)?;
        let (advertise_host, advertise_port) = match (advertise, own) {
            (Some(told), _) => advertised(typed, told, shards)?,
            (None, Some(own)) => (own.host.clone(), None),
            (None, None) => (host_of(typed, &text, &found)?, None),
        };
        Ok(Reach { listen: found, advertise_host, advertise_port })
    }

    /// The addresses of one of several listeners.
    ///
    /// # Errors
    /// A message that names the invalid address.
    pub(super) fn of_listener(
        typed: Typed<'_>,
        listen: &str,
        advertise: Option<&str>,
        shards: u16,
    ) -> Result<Reach, ConfigError> {
        let found = addresses(typed, listen)?;
        let shards = if advertise.is_some_and(|address| address.contains(SHARD_IN_HOST)) {
            1
        } else {
            shards
        };
        check_last(typed.listen, found[0].port(), shards)?;
        let (advertise_host, advertise_port) = match advertise {
            Some(told) => advertised(typed, told, shards)?,
            None => (host_of(typed, listen, &found)?, None),
        };
        Ok(Reach { listen: found, advertise_host, advertise_port })
    }
}

/// All addresses on which to listen. A name like localhost has several, and clients may try any of
/// them.
fn addresses(typed: Typed<'_>, text: &str) -> Result<Vec<SocketAddr>, ConfigError> {
    let wrong = |why: &str| {
        ConfigError::Invalid(format!(
            "{}{text} is not an address to listen on: {why}. Write it as 127.0.0.1:9092, \
             [::1]:9092 or name:9092.",
            typed.listen
        ))
    };
    if !text.contains(':') {
        return Err(wrong("it has no port"));
    }
    let mut found = look_up(Typed::flag(typed.listen), text, wrong)?;
    // Other nodes also try IPv4 first.
    found.sort_by_key(|address| (address.is_ipv6(), address.ip()));
    found.dedup();
    Ok(found)
}

fn check_last(typed_at: &str, port: u16, shards: u16) -> Result<(), ConfigError> {
    let last = u32::from(port) + u32::from(shards) - 1;
    if port != 0 && last > 65535 {
        return Err(ConfigError::Invalid(format!(
            "{shards} shards need the ports {port} to {last}, and ports end at 65535: choose a \
             lower port with {}.",
            Typed::flag(typed_at)
        )));
    }
    Ok(())
}

/// Reads the address that clients are told.
fn advertised(
    typed: Typed<'_>,
    text: &str,
    shards: u16,
) -> Result<(String, Option<u16>), ConfigError> {
    let wrong = |why: &str| {
        ConfigError::Invalid(format!(
            "{}{text} is no host that clients could connect to: {why}. Write it as name, \
             name:9092, 10.0.0.7 or [::1]:9092.",
            typed.advertise
        ))
    };
    let (host, port) = host_and_port(text).map_err(wrong)?;
    if host.replacen(SHARD_IN_HOST, "", 1).contains(['{', '}']) {
        return Err(wrong("only {shard} may stand in braces, and only once"));
    }
    if port == Some(0) {
        return Err(wrong("they must know the port"));
    }
    check_last(typed.advertise, port.unwrap_or(0), shards)?;
    Ok((host, port))
}

/// Takes the host that clients are told from the address to listen on.
fn host_of(typed: Typed<'_>, text: &str, found: &[SocketAddr]) -> Result<String, ConfigError> {
    let host = text.rsplit_once(':').map_or(text, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']').to_string();
    if let Some(any) = found.iter().map(SocketAddr::ip).find(|ip| ip.is_unspecified()) {
        return Err(ConfigError::Invalid(format!(
            "{}{any} takes connections on every address, and clients can't be told to connect to \
             {any}: name the host they reach this node by with {}HOST.",
            typed.listen, typed.advertise
        )));
    }
    Ok(host)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reach(listen: Option<&str>, advertise: Option<&str>) -> Result<Reach, String> {
        let reach = Reach::new(listen.map(str::to_string), advertise, "--advertise", None, 2);
        reach.map_err(|error| error.to_string())
    }

    fn listens(reach: &Reach) -> Vec<String> {
        reach.listen.iter().map(SocketAddr::to_string).collect()
    }

    #[test]
    fn both_loopback_addresses_are_listened_on_unless_one_is_asked_for() {
        let default = reach(None, None).unwrap();
        assert_eq!(listens(&default), ["127.0.0.1:9092", "[::1]:9092"]);
        assert_eq!(default.advertise_host, "127.0.0.1");
        let peer = "1@127.0.0.1:9192".parse().unwrap();
        let of_cluster = Reach::new(None, None, "--advertise", Some(&peer), 1).unwrap();
        assert_eq!(listens(&of_cluster), ["127.0.0.1:9192", "[::1]:9192"]);
        for one in ["127.0.0.1:9092", "[::1]:9092"] {
            assert_eq!(listens(&reach(Some(one), None).unwrap()), [one]);
        }
    }

    #[test]
    fn listening_everywhere_needs_an_advertised_host() {
        assert!(reach(Some("0.0.0.0:9092"), None).unwrap_err().contains("--advertise"));
        assert!(reach(Some("[::]:9092"), None).unwrap_err().contains("--advertise"));
        assert_eq!(reach(Some("0.0.0.0:9092"), Some("b1")).unwrap().advertise_host, "b1");
    }

    #[test]
    fn clients_are_told_a_port_if_one_is_advertised() {
        for (typed, host, port) in [
            ("b1", "b1", None),
            ("b1:19092", "b1", Some(19092)),
            ("10.0.0.7:1", "10.0.0.7", Some(1)),
            ("::1", "::1", None),
            ("[::1]", "::1", None),
            ("[fe80::1]:19092", "fe80::1", Some(19092)),
        ] {
            let reach = reach(None, Some(typed)).unwrap();
            assert_eq!((&*reach.advertise_host, reach.advertise_port), (host, port), "{typed}");
        }
        for wrong in ["", "b1:", "b1:0", "b1:x", "b1:65535", "PLAINTEXT://b1:9092", "b1,b2", "a b"]
        {
            assert!(reach(None, Some(wrong)).unwrap_err().contains("--advertise"), "{wrong}");
        }
    }
}
