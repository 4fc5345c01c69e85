//! Reads Kafka's client properties, by the names of the Java client and those of librdkafka.
//!
//! Other properties are ignored, so that a tool can use the file of an application.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, anyhow, bail};
use java_properties::PropertiesIter;

use super::jaas::{self, Jaas};
use super::settings::{self, LoginSettings, SaslSettings};
use super::token::{Provider, TokenSource, Tokens};
use crate::connection::Endpoint;
use hutong_protocol::model::text::is_odd_space;
use hutong_protocol::security::names::Protocol;
use hutong_protocol::security::secret::Secret;
use hutong_tls::client::ClientSettings;
use hutong_tls::pem::Pem;
use hutong_tls::secret_file::meant;

/// Only librdkafka has these properties. In its files, a backslash is a character like any other.
const WITHOUT_ESCAPES: [&str; 3] =
    ["sasl.username", "sasl.password", "sasl.oauthbearer.client.secret"];

/// The names of the properties with the trusted CAs, the client's certificate, and its key.
const CA: [&str; 4] =
    ["ssl.truststore.certificates", "ssl.ca.pem", "ssl.truststore.location", "ssl.ca.location"];
const CHAIN: [&str; 4] = [
    "ssl.keystore.certificate.chain",
    "ssl.certificate.pem",
    "ssl.certificate.location",
    "ssl.keystore.location",
];
const KEY: [&str; 3] = ["ssl.keystore.key", "ssl.key.pem", "ssl.key.location"];

/// The properties of a schema registry's client begin with this, and those of its login may.
pub(super) const REGISTRY_PREFIX: &str = "schema.registry.";

/// The names of the property with the cluster's addresses. The second one is librdkafka's.
const SERVERS: [&str; 2] = ["bootstrap.servers", "metadata.broker.list"];
/// librdkafka takes this port for an address without one.
const DEFAULT_PORT: u16 = 9092;

/// The addresses of the cluster in the text of a file. If they are needed, an empty or misspelled
/// property is an error, since the command would go to the default cluster instead.
pub fn servers(text: &str, is_needed: bool) -> Result<Option<Vec<Endpoint>>> {
    let properties = Properties::parse(text)?;
    let listed = SERVERS.iter().find_map(|name| properties.get(name)).unwrap_or_default();
    let items = listed.split(',').map(str::trim).filter(|item| !item.is_empty());
    let servers = items.map(server).collect::<Result<Vec<_>>>()?;
    let is_meant = |name: &&String| name.contains("bootstrap") || name.contains("broker.list");
    match properties.0.keys().find(is_meant) {
        Some(name) if servers.is_empty() && is_needed => {
            bail!(
                "{name:?} names no cluster: write bootstrap.servers=HOST:PORT, or give --bootstrap"
            )
        }
        _ => Ok((!servers.is_empty()).then_some(servers)),
    }
}

/// Parses one address of `bootstrap.servers`. As in Kafka's clients, a protocol in front of it is
/// ignored.
fn server(item: &str) -> Result<Endpoint> {
    let is_word = |text: &str, more: &str| {
        text.chars().all(|letter| letter.is_ascii_alphanumeric() || more.contains(letter))
    };
    let address = match item.split_once("://") {
        Some((protocol, address)) if is_word(protocol, "_-") => address,
        _ => item,
    };
    let endpoint = address.parse().or_else(|_| format!("{address}:{DEFAULT_PORT}").parse());
    endpoint.ok().filter(|endpoint: &Endpoint| is_word(&endpoint.host, "._-:%")).with_context(
        || {
            format!(
                "bootstrap.servers has {item:?}: write HOST:PORT,... without quotes or comments"
            )
        },
    )
}

/// The settings in the text of a file. The files that it names are read as well.
pub fn read(text: &str) -> Result<LoginSettings> {
    let properties = Properties::parse(text)?;
    let protocol = properties.protocol()?;
    let tls = protocol.has_tls().then(|| properties.tls()).transpose()?;
    let sasl = protocol.has_sasl().then(|| properties.sasl()).transpose()?;
    Ok(LoginSettings { tls, sasl })
}

/// Values by their names.
pub(super) struct Properties(BTreeMap<String, String>);

impl Properties {
    pub fn parse(text: &str) -> Result<Properties> {
        let lines = text.lines().map(|line| {
            // Around a name, a no-break space would hide the property or spoil its value.
            let (head, rest) = line.split_at(line.find(['=', ':']).unwrap_or(line.len()));
            let line = head.replace(is_odd_space, " ") + rest;
            let name = line.split('=').next().unwrap_or_default().trim();
            match WITHOUT_ESCAPES.iter().any(|known| known.eq_ignore_ascii_case(name)) {
                true => line.replace('\\', "\\\\"),
                // Trailing spaces are removed, because an invisible space after a backslash would
                // keep it from continuing the line.
                false => line.trim_end().to_owned(),
            }
        });
        let text = lines.collect::<Vec<_>>().join("\n");
        let mut values = BTreeMap::new();
        let mut reader = PropertiesIter::new_with_encoding(text.as_bytes(), encoding_rs::UTF_8);
        let read = reader.read_into(|name, value| {
            values.insert(name.trim().to_ascii_lowercase(), value.trim().to_owned());
        });
        read.map_err(|error| {
            let line = error.line_number().unwrap_or(1);
            anyhow!("line {line} has a \\u that is no character's code: write a backslash as \\\\")
        })?;
        Ok(Properties(values))
    }

    /// The value of a property, unless it is empty.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// The properties whose names begin with a prefix, without it.
    pub fn below(&self, prefix: &str) -> Properties {
        let below = self.0.iter().filter_map(|(name, value)| {
            Some((name.strip_prefix(prefix)?.to_owned(), value.clone()))
        });
        Properties(below.collect())
    }

    fn protocol(&self) -> Result<Protocol> {
        let all = Protocol::ALL.map(Protocol::name).join(", ");
        let is_for_security = |name: &String| {
            !name.starts_with(REGISTRY_PREFIX) && (name.contains("sasl.") || name.contains("ssl."))
        };
        match self.get("security.protocol") {
            Some(name) => Protocol::from_name(name)
                .with_context(|| format!("security.protocol must be one of {all}, without quotes")),
            // Without `security.protocol`, guessing the protocol could send a password in plain
            // text.
            None if self.0.keys().any(is_for_security) => {
                bail!("security.protocol is missing: set it to one of {all}")
            }
            None => Ok(Protocol::Plaintext),
        }
    }

    pub fn tls(&self) -> Result<ClientSettings> {
        let identity = match (self.pem(&CHAIN)?, self.pem(&KEY)?) {
            (Some(chain), key) => Some((chain.clone(), key.unwrap_or(chain))),
            (None, Some(_)) => {
                bail!("a key needs its certificate: set {} or {}", CHAIN[0], CHAIN[2])
            }
            (None, None) => None,
        };
        let check = self.0.get("ssl.endpoint.identification.algorithm");
        let skips_host_check = match check.map(|check| check.to_ascii_lowercase()).as_deref() {
            None | Some("https") => false,
            Some("" | "none") => true,
            Some(_) => bail!("ssl.endpoint.identification.algorithm must be https, none or empty"),
        };
        Ok(ClientSettings { ca: self.pem(&CA)?, identity, skips_host_check, ..Default::default() })
    }

    /// The PEM that the first of these properties holds or names.
    fn pem(&self, names: &[&'static str]) -> Result<Option<Pem>> {
        match names.iter().find_map(|name| Some((*name, self.get(name)?))) {
            // librdkafka's word for the CAs of the system.
            None | Some(("ssl.ca.location" | "https.ca.location", "probe")) => Ok(None),
            Some((name, text)) if !name.ends_with(".location") || text.contains("-----BEGIN") => {
                Pem::new(name, text.as_bytes()).map(Some)
            }
            Some((name, path)) => {
                let path = meant(Path::new(path)).map_err(anyhow::Error::msg).context(name)?;
                Pem::read(&path).context(name).map(Some)
            }
        }
    }

    fn sasl(&self) -> Result<SaslSettings> {
        let named = self.get("sasl.mechanism").or(self.get("sasl.mechanisms"));
        let named = named.map(settings::mechanism).transpose()?;
        let jaas = self.get("sasl.jaas.config").map(jaas::read).transpose()?.unwrap_or_default();
        let value = |option, name| jaas.options.get(option).map(String::as_str).or(self.get(name));
        let url = self.get("sasl.oauthbearer.token.endpoint.url");
        let source = url.map(|url| self.token_source(url, &jaas)).transpose()?;
        Ok(SaslSettings {
            mechanism: named.or(jaas.mechanism),
            user: value("username", "sasl.username").map(str::to_owned),
            password: value("password", "sasl.password").map(Secret::new),
            tokens: source.map(|source| Tokens { source, extensions: self.extensions(&jaas) }),
        })
    }

    fn token_source(&self, url: &str, jaas: &Jaas) -> Result<TokenSource> {
        if let Some(path) = url.strip_prefix("file://").or(url.strip_prefix("file:")) {
            return Ok(TokenSource::File(path.into()));
        }
        let value = |name: &str, option: &str| {
            self.get(&format!("sasl.oauthbearer.client.credentials.{name}"))
                .or(self.get(&format!("sasl.oauthbearer.{name}")))
                .or(jaas.options.get(option).map(String::as_str))
        };
        let client = value("client.id", "clientId").zip(value("client.secret", "clientSecret"));
        let (id, secret) = client.context(
            "the identity provider needs sasl.oauthbearer.client.id and \
             sasl.oauthbearer.client.secret, or clientId and clientSecret in sasl.jaas.config",
        )?;
        // Java has the provider's CAs among the options of the login module.
        let ca = Properties(jaas.options.clone()).pem(&CA)?;
        let ca = ca.or(self.pem(&["https.ca.pem", "https.ca.location"])?);
        let provider = Provider::new(url, id, secret, value("scope", "scope"), ca.as_ref())?;
        Ok(TokenSource::Provider(Box::new(provider)))
    }

    fn extensions(&self, jaas: &Jaas) -> Vec<String> {
        let of_java = jaas.options.iter().filter_map(|(name, value)| {
            Some(format!("{}={value}", name.strip_prefix("extension_")?))
        });
        let listed = self.get("sasl.oauthbearer.extensions").unwrap_or_default();
        of_java.chain(listed.split_terminator(',').map(|pair| pair.trim().to_owned())).collect()
    }
}
