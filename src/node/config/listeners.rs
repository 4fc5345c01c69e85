//! The listeners of a node, as Kafka has them. Each has a name and a port for each shard, and its
//! clients are told an address of their own.

use std::net::{IpAddr, SocketAddr};

use super::checks::ConfigError;
use super::peers::Peer;
use super::reach::{Reach, Typed};
use hutong_protocol::limits::LISTENERS_MAX;
use hutong_protocol::security::names::Protocol;

/// The name of the listener that `--listen` describes, as in Kafka.
const NAME_DEFAULT: &str = "PLAINTEXT";

const LISTENERS: &str = "--listeners";
const ADVERTISED: &str = "--advertised-listeners";
const PROTOCOLS: &str = "--listener-security-protocol-map";

/// A listener of this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    /// The listener's name in capital letters, as in Kafka.
    pub name: String,
    pub protocol: Protocol,
    pub reach: Reach,
}

impl Listener {
    /// Whether only this machine can connect to the listener.
    pub fn is_loopback(&self) -> bool {
        self.reach.listen.iter().all(|address| address.ip().to_canonical().is_loopback())
    }
}

/// All options about listeners, as they were typed.
#[derive(Clone, Debug, Default)]
pub struct ListenerOptions {
    pub listen: Option<String>,
    pub advertise: Option<String>,
    pub listeners: Option<String>,
    pub advertised: Option<String>,
    pub protocols: Option<String>,
}

/// The listeners that the options describe. The first is the one at which other nodes look for this
/// one. `own` is this node in `--peers`.
///
/// # Errors
/// One sentence that says what is invalid.
pub fn listeners(
    options: ListenerOptions,
    own: Option<&Peer>,
    shards: u16,
) -> Result<Vec<Listener>, ConfigError> {
    let mut advertised = named(ADVERTISED, options.advertised.as_deref(), "://")?;
    if let Some(typed) = &options.advertise {
        if !advertised.is_empty() {
            return Err(ConfigError::Invalid(format!(
                "--advertise {typed} and {ADVERTISED} both say what clients are told: remove one \
                 of them."
            )));
        }
        if options.listeners.is_some() {
            return Err(ConfigError::Invalid(format!(
                "--advertise {typed} is for a single listener: with --listeners, say it with \
                 {ADVERTISED} NAME://HOST:PORT."
            )));
        }
        advertised.push((NAME_DEFAULT.into(), typed.clone()));
    }
    let typed = match (&options.listeners, &options.listen) {
        (Some(_), Some(listen)) => {
            return Err(ConfigError::Invalid(format!(
                "--listen {listen} and {LISTENERS} both say where to listen: remove one of them."
            )));
        }
        (Some(listeners), None) => named(LISTENERS, Some(listeners), "://")?,
        (None, _) => Vec::new(),
    };
    let protocols = named(PROTOCOLS, options.protocols.as_deref(), ":")?;
    let names: Vec<&str> = match typed.as_slice() {
        [] => vec![NAME_DEFAULT],
        typed => typed.iter().map(|(name, _)| name.as_str()).collect(),
    };
    check_names(&names, &advertised)?;
    let told = |name: &str| {
        let (_, address) = advertised.iter().find(|(of, _)| of == name)?;
        Some(address.as_str())
    };
    if typed.is_empty() {
        let by = if options.advertise.is_some() { "--advertise" } else { ADVERTISED };
        let reach = Reach::new(options.listen, told(NAME_DEFAULT), by, own, shards)?;
        let protocol = protocol_of(NAME_DEFAULT, &protocols)?;
        return with_one_port_checked(vec![Listener {
            name: NAME_DEFAULT.into(),
            protocol,
            reach,
        }]);
    }
    let mut listeners = Vec::new();
    for (name, address) in &typed {
        let protocol = protocol_of(name, &protocols)?;
        let listen = format!("{LISTENERS} {name}://");
        let advertise = format!("{ADVERTISED} {name}://");
        let typed = Typed { listen: &listen, advertise: &advertise };
        // Kafka listens on every address if there is none before the port.
        let address = match address.strip_prefix(':') {
            Some(port) => format!("0.0.0.0:{port}"),
            None => address.clone(),
        };
        let reach = Reach::of_listener(typed, &address, told(name), shards)?;
        listeners.push(Listener { name: name.clone(), protocol, reach });
    }
    check_ports(&listeners, shards)?;
    with_one_port_checked(match own {
        Some(own) => with_that_of_nodes_first(listeners, own)?,
        None => listeners,
    })
}

/// Checks the listeners that have one port for all shards.
fn with_one_port_checked(listeners: Vec<Listener>) -> Result<Vec<Listener>, ConfigError> {
    for (at, listener) in
        listeners.iter().enumerate().filter(|(_, listener)| listener.reach.has_one_port())
    {
        let why = match (at, listener.protocol.has_tls()) {
            (0, _) => format!(
                "nodes need a port for each shard: put another listener for them before it in \
                 {LISTENERS}"
            ),
            (_, false) => format!(
                "only TLS tells which shard a client means: give it SSL or SASL_SSL with \
                 {PROTOCOLS}"
            ),
            _ => continue,
        };
        return Err(ConfigError::Invalid(format!(
            "the listener {} has {{shard}} in its host, so it has one port, but {why}.",
            listener.name
        )));
    }
    Ok(listeners)
}

/// Moves the listener to which other nodes connect to the front of the list. `own` is this node in
/// `--peers`.
fn with_that_of_nodes_first(
    mut listeners: Vec<Listener>,
    own: &Peer,
) -> Result<Vec<Listener>, ConfigError> {
    let is_host = |listener: &Listener| {
        let ip: Option<IpAddr> = own.host.parse().ok();
        listener.reach.advertise_host == own.host
            || listener.reach.listen.iter().any(|address| Some(address.ip()) == ip)
    };
    let has_port = |at: &usize| listeners[*at].reach.listen[0].port() == own.port;
    let with_port = (0..listeners.len()).filter(has_port);
    let at = with_port.min_by_key(|at| !is_host(&listeners[*at])).ok_or_else(|| {
        ConfigError::Invalid(format!(
            "{own} in --peers is the port of none of the {LISTENERS}: this node must listen where \
             the others look for it."
        ))
    })?;
    listeners[..=at].rotate_right(1);
    Ok(listeners)
}

/// Reads a list such as `INSIDE://0.0.0.0:9092,OUTSIDE://0.0.0.0:19092`, whose names and values are
/// divided by `divider`.
fn named(
    flag: &str,
    typed: Option<&str>,
    divider: &str,
) -> Result<Vec<(String, String)>, ConfigError> {
    let mut list: Vec<(String, String)> = Vec::new();
    for part in typed.unwrap_or_default().split(',').map(str::trim).filter(|part| !part.is_empty())
    {
        let wrong = |why: &str| {
            let example =
                format!("NAME{divider}{}", if divider == ":" { "PLAINTEXT" } else { "b1:9092" });
            ConfigError::Invalid(format!(
                "{flag} can't be read at {part:?}: {why}. Write {example}."
            ))
        };
        let (name, value) = part.split_once(divider).ok_or_else(|| wrong("it has no name"))?;
        let plain = |letter: char| letter.is_ascii_alphanumeric() || "_-.".contains(letter);
        if name.is_empty() || !name.chars().all(plain) {
            return Err(wrong("a name has letters, digits, dots, dashes and underscores"));
        }
        let name = name.to_ascii_uppercase();
        if list.iter().any(|(known, _)| *known == name) {
            return Err(wrong("this name is there twice"));
        }
        list.push((name, value.trim().to_string()));
    }
    if typed.is_some() && list.is_empty() {
        return Err(ConfigError::Invalid(format!(
            "{flag} is empty: remove it, or name a listener."
        )));
    }
    Ok(list)
}

/// Checks that each name belongs to a listener.
fn check_names(names: &[&str], advertised: &[(String, String)]) -> Result<(), ConfigError> {
    if names.len() > LISTENERS_MAX {
        return Err(ConfigError::Invalid(format!(
            "{LISTENERS} has {} listeners, and a node may have {LISTENERS_MAX}.",
            names.len()
        )));
    }
    if let Some((name, _)) = advertised.iter().find(|(name, _)| !names.contains(&name.as_str())) {
        return Err(ConfigError::Invalid(format!(
            "{ADVERTISED} names the listener {name}, and there are: {}.",
            names.join(", ")
        )));
    }
    Ok(())
}

/// The protocol of a listener: the one in the map, or else its name.
fn protocol_of(name: &str, protocols: &[(String, String)]) -> Result<Protocol, ConfigError> {
    let mapped = protocols.iter().find(|(of, _)| of == name).map(|(_, protocol)| protocol.as_str());
    Protocol::from_name(mapped.unwrap_or(name)).ok_or_else(|| {
        let choices = format!("{name}:PLAINTEXT, or SSL, SASL_PLAINTEXT or SASL_SSL");
        ConfigError::Invalid(match mapped {
            Some(typed) => format!("{PROTOCOLS} {name}:{typed} is no protocol: write {choices}."),
            None => {
                format!("the listener {name} has no protocol: say it with {PROTOCOLS} {choices}.")
            }
        })
    })
}

/// The option that gives the chosen listeners this protocol, and leaves the others as they are.
pub(super) fn protocol_option(
    listeners: &[Listener],
    protocol: Protocol,
    is_chosen: impl Fn(&Listener) -> bool,
) -> String {
    let entries = listeners.iter().map(|listener| {
        let protocol = if is_chosen(listener) { protocol } else { listener.protocol };
        format!("{}:{}", listener.name, protocol.name())
    });
    format!("{PROTOCOLS} {}", entries.collect::<Vec<_>>().join(","))
}

/// Checks that no two listeners need the same port.
fn check_ports(listeners: &[Listener], shards: u16) -> Result<(), ConfigError> {
    let meet = |of_one: &SocketAddr, of_other: &SocketAddr, [one, other]: [&Listener; 2]| {
        let any = |ip: IpAddr| ip.is_unspecified();
        let apart = of_one.port().abs_diff(of_other.port());
        let lower = if of_one.port() < of_other.port() { one } else { other };
        of_one.port() != 0
            && of_other.port() != 0
            && apart < lower.reach.ports(shards)
            && (of_one.ip() == of_other.ip() || any(of_one.ip()) || any(of_other.ip()))
    };
    for (at, one) in listeners.iter().enumerate() {
        for other in &listeners[at + 1..] {
            let ports = |listener: &Listener| {
                let first = listener.reach.listen[0].port();
                format!(
                    "{} ({first} to {})",
                    listener.name,
                    u32::from(first) + u32::from(listener.reach.ports(shards)) - 1
                )
            };
            if one.reach.listen.iter().any(|of_one| {
                other.reach.listen.iter().any(|of_other| meet(of_one, of_other, [one, other]))
            }) {
                return Err(ConfigError::Invalid(format!(
                    "the listeners {} and {} need the same ports: each has one for each of the \
                     {shards} shards, so leave as many between them.",
                    ports(one),
                    ports(other)
                )));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(listeners: &str, advertised: &str, protocols: &str) -> ListenerOptions {
        let given = |text: &str| (!text.is_empty()).then(|| text.to_string());
        ListenerOptions {
            listeners: given(listeners),
            advertised: given(advertised),
            protocols: given(protocols),
            ..ListenerOptions::default()
        }
    }

    const PLAIN: &str = "inside:PLAINTEXT, OUTSIDE:plaintext";

    #[test]
    fn each_listener_has_its_ports_and_tells_its_own_address() {
        let typed = options(
            "INSIDE://127.0.0.1:9092, outside://:19092",
            "OUTSIDE://broker.example.org:443",
            PLAIN,
        );
        let found = listeners(typed, None, 2).unwrap();
        let told: Vec<_> = found
            .iter()
            .map(|listener| {
                (
                    &*listener.name,
                    listener.reach.listen[0].to_string(),
                    &*listener.reach.advertise_host,
                )
            })
            .collect();
        let inside = ("INSIDE", "127.0.0.1:9092".to_string(), "127.0.0.1");
        let outside = ("OUTSIDE", "0.0.0.0:19092".to_string(), "broker.example.org");
        assert_eq!(told, [inside, outside]);
        assert_eq!(found[1].reach.advertise_port, Some(443));
    }

    #[test]
    fn the_listener_that_other_nodes_use_comes_first() {
        let typed = || options("OUTSIDE://127.0.0.1:19092,INSIDE://127.0.0.1:9092", "", PLAIN);
        let own: Peer = "1@127.0.0.1:9092".parse().unwrap();
        let found = listeners(typed(), Some(&own), 1).unwrap();
        assert_eq!(
            found.iter().map(|listener| &*listener.name).collect::<Vec<_>>(),
            ["INSIDE", "OUTSIDE"]
        );
        let elsewhere: Peer = "1@127.0.0.1:9999".parse().unwrap();
        let said = listeners(typed(), Some(&elsewhere), 1).unwrap_err().to_string();
        assert!(said.contains("1@127.0.0.1:9999"), "{said}");
    }

    #[test]
    fn of_two_listeners_with_one_port_nodes_use_the_one_with_their_address() {
        let typed = options("OUTSIDE://127.0.0.2:9092,INSIDE://127.0.0.1:9092", "", PLAIN);
        let own: Peer = "1@127.0.0.1:9092".parse().unwrap();
        assert_eq!(listeners(typed, Some(&own), 1).unwrap()[0].name, "INSIDE");
    }

    #[test]
    fn kafkas_setting_advertises_the_only_listener_too() {
        let typed = ListenerOptions {
            listen: Some("0.0.0.0:9092".into()),
            ..options("", "PLAINTEXT://b1:9092", "")
        };
        let found = listeners(typed, None, 1).unwrap();
        assert_eq!((&*found[0].name, &*found[0].reach.advertise_host), ("PLAINTEXT", "b1"));
    }

    #[test]
    fn what_can_not_be_is_refused_with_the_reason() {
        for (listeners_, advertised, protocols, parts) in [
            ("A://127.0.0.1:1", "", "", ["A has no protocol", "A:PLAINTEXT"]),
            ("A://127.0.0.1:1", "", "A:TLS", ["A:TLS", "no protocol"]),
            ("127.0.0.1:9092", "", "", ["127.0.0.1:9092", "no name"]),
            ("PLAINTEXT://127.0.0.1:1,plaintext://127.0.0.1:9", "", "", ["plaintext", "twice"]),
            ("PLAINTEXT://:9092", "", "", ["0.0.0.0", "--advertised-listeners PLAINTEXT://"]),
            ("PLAINTEXT://h o:9092", "", "", ["PLAINTEXT://h o:9092", "not an address"]),
            ("PLAINTEXT://127.0.0.1:1", "B://b:1", "", ["listener B", "PLAINTEXT"]),
            (
                "A://127.0.0.1:9,B://0.0.0.0:10",
                "B://b:1",
                "A:PLAINTEXT,B:PLAINTEXT",
                ["9 to 10", "same ports"],
            ),
            (" , ", "", "", ["--listeners", "empty"]),
        ] {
            let typed = options(listeners_, advertised, protocols);
            let said = listeners(typed, None, 2).expect_err(listeners_).to_string();
            assert!(parts.iter().all(|part| said.contains(part)), "{listeners_}: {said}");
        }
        let both = ListenerOptions {
            listen: Some("127.0.0.1:9092".into()),
            ..options("PLAINTEXT://127.0.0.1:9092", "", "")
        };
        assert!(listeners(both, None, 1).unwrap_err().to_string().contains("remove one"));
    }
}
