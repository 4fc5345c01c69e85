//! Reads the file that `--config` names. It is TOML, with the names of the options.

use std::any::TypeId;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;
use serde::de::DeserializeOwned;
use toml::de::DeTable;
use toml::{Table, Value};

use super::checks::ConfigError;
use super::first_settings::{self, FirstSettings, dotted};
use super::options::RawConfig;
use super::security::{LoginOptions, SecurityOptions};
use super::text_file::{self, line_at};
use hutong_protocol::model::units;
use hutong_protocol::model::words::{nearest, plain};
use hutong_tls::secret_file::meant;

/// The prefix of a single listener's settings, as in Kafka.
const LISTENER_PREFIX: &str = "listener.name.";

/// Settings that may be written as an array, each with the divider of its text.
const LISTS: [(&str, &str); 9] = [
    ("http-hosts", ","),
    ("http-origins", ","),
    ("page-hosts", ","),
    ("registry-hosts", ","),
    ("registry-origins", ","),
    ("sasl-enabled-mechanisms", ","),
    ("sasl-oauthbearer-expected-audience", ","),
    ("ssl-principal-mapping-rules", ","),
    ("super-users", ";"),
];

/// The settings of a file, sorted by the type that reads them.
#[derive(Default)]
struct Sorted {
    general: Table,
    security: Table,
    all_listeners: Table,
    by_listener: BTreeMap<String, Table>,
    of_cluster: FirstSettings,
}

impl RawConfig {
    /// Reads a TOML file. Names may have dashes, underscores or dots.
    ///
    /// # Errors
    /// One sentence that names the file, the line and, if possible, the setting.
    pub fn from_file(path: &Path) -> Result<RawConfig, ConfigError> {
        let text = text_file::read(path).map_err(|why| ConfigError::Invalid(format!("{why}.")))?;
        RawConfig::from_text(&text).map_err(|(at, why)| {
            let said = text_file::mistake(path, &text, at, &why);
            ConfigError::Invalid(if said.ends_with('?') { said } else { said + "." })
        })
    }

    /// Reads the settings in a text. An error has the place in the text and the reason.
    pub(crate) fn from_text(text: &str) -> Result<RawConfig, (usize, String)> {
        let invalid = |error: toml::de::Error| {
            let at = error.span().map_or(0, |span| span.start);
            let why = format!("this is not valid TOML: {}", one_line(error.message()));
            // The line may come from Kafka's server.properties, which has no quotes and so is no
            // valid TOML.
            let line = text.lines().nth(line_at(text, at) - 1).unwrap_or_default();
            let name = dotted(line.split_once('=').unwrap_or_default().0.trim());
            let cure =
                first_settings::instead(&name).map(|cure| format!("; as for {name}, {cure}"));
            (at, why + &cure.unwrap_or_default())
        };
        let places = DeTable::parse(text).map_err(invalid)?;
        let mut typed = flatten("", places.get_ref(), &toml::from_str(text).map_err(invalid)?);
        typed.sort_by_key(|setting| setting.at);
        let mut sorted = Sorted::default();
        for Setting { at, key, value } in typed {
            sorted.add(&key, value).map_err(|why| (at, why))?;
        }
        sorted.read().map_err(|error| (0, one_line(error.message())))
    }
}

/// One setting in the configuration file.
struct Setting {
    /// The byte of the file at which the setting's name begins.
    at: usize,
    /// The setting's whole name, with its dots.
    key: String,
    value: Value,
}

/// Lists the settings of a TOML table under their whole names. TOML parses a name with dots into
/// nested tables.
fn flatten(prefix: &str, places: &DeTable<'_>, values: &Table) -> Vec<Setting> {
    let mut settings = Vec::new();
    for (key, place) in places {
        let name: &str = key.get_ref();
        let whole = format!("{prefix}{name}");
        match (place.get_ref().as_table(), &values[name]) {
            (Some(places), Value::Table(values))
                if !values.is_empty() || prefix == LISTENER_PREFIX =>
            {
                settings.extend(flatten(&format!("{whole}."), places, values));
            }
            (_, value) => {
                settings.push(Setting { at: key.span().start, key: whole, value: value.clone() })
            }
        }
    }
    settings
}

impl Sorted {
    fn add(&mut self, key: &str, value: Value) -> Result<(), String> {
        let of_listener = names::<LoginOptions>();
        if let Some(rest) = key.strip_prefix(LISTENER_PREFIX) {
            // Both the listener's name and the setting's may have dots.
            let mut splits = rest.match_indices('.').map(|(at, _)| (at, dashed(&rest[at + 1..])));
            let (at, name) = splits
                .find(|(_, name)| of_listener.contains(name))
                .ok_or_else(|| unknown(key, "a single listener has only", &of_listener))?;
            let table = self.by_listener.entry(rest[..at].to_ascii_uppercase()).or_default();
            return insert::<LoginOptions>(table, key, name, value);
        }
        let name = without_alias(dashed(key));
        let all = names::<RawConfig>();
        if of_listener.contains(&name) {
            insert::<LoginOptions>(&mut self.all_listeners, key, name, value)
        } else if names::<SecurityOptions>().contains(&name) {
            insert::<SecurityOptions>(&mut self.security, key, name, value)
        } else if all.contains(&name) {
            insert::<RawConfig>(&mut self.general, key, name, value)
        } else if first_settings::is_known(&dotted(key)) {
            self.add_of_cluster(key, &value)
        } else {
            Err(unknown(key, "there are", &all))
        }
    }

    fn add_of_cluster(&mut self, key: &str, value: &Value) -> Result<(), String> {
        let wrong = |why: &str| format!("{key} can't be used: {why}");
        let text = text_of(value).ok_or_else(|| wrong("write a number, true, false or a text"))?;
        let text = units::setting(key, &text).map_err(|why| wrong(&why))?;
        match self.of_cluster.insert(dotted(key), text) {
            Some(_) => Err(twice(key)),
            None => Ok(()),
        }
    }

    fn read(self) -> Result<RawConfig, toml::de::Error> {
        let mut security: SecurityOptions = self.security.try_into()?;
        security.all_listeners = self.all_listeners.try_into()?;
        for (listener, table) in self.by_listener {
            security.by_listener.insert(listener, table.try_into()?);
        }
        Ok(RawConfig { security, first_settings: self.of_cluster, ..self.general.try_into()? })
    }
}

/// Adds a setting of `T` to its table. `key` is its name as it was written.
fn insert<T: Args + DeserializeOwned>(
    table: &mut Table,
    key: &str,
    name: String,
    value: Value,
) -> Result<(), String> {
    let key = key.escape_debug();
    let value = joined(&name, &value).unwrap_or(value);
    // An empty value is refused: it may come from a template whose variable wasn't set, and must
    // not turn a protection off.
    let needs_value = name != "super-users" && names::<SecurityOptions>().contains(&name);
    if needs_value && value.as_str() == Some("") {
        return Err(format!("{key} is empty: give it a value, or remove it"));
    }
    let value = as_meant::<T>(&name, value).map_err(|why| format!("{key} can't be used: {why}"))?;
    // Each setting is read alone, so that an error can name it.
    if let Err(error) = Table::from_iter([(name.clone(), value.clone())]).try_into::<T>() {
        return Err(format!("{key} can't be used: {}", one_line(error.message())));
    }
    match table.insert(name, value) {
        Some(_) => Err(twice(key)),
        None => Ok(()),
    }
}

fn twice(key: impl std::fmt::Display) -> String {
    format!("{key} is there twice, in two spellings: remove one")
}

/// Turns a duration into the number of its setting's unit, and `~` into the home directory.
fn as_meant<T: Args>(name: &str, value: Value) -> Result<Value, String> {
    let Value::String(text) = &value else { return Ok(value) };
    let command = T::augment_args(clap::Command::new("serve"));
    let mut own = command.get_arguments().filter(|option| dashed(option.get_id().as_str()) == name);
    if own.any(|option| option.get_value_parser().type_id() == TypeId::of::<PathBuf>()) {
        return Ok(meant(Path::new(text))?.to_string_lossy().as_ref().into());
    }
    Ok(units::number_of_setting(name, text)?.map_or(value, Value::Integer))
}

/// A value as Kafka writes it.
fn text_of(value: &Value) -> Option<String> {
    Some(match value {
        Value::String(text) => text.clone(),
        Value::Integer(number) => number.to_string(),
        Value::Float(number) => number.to_string(),
        Value::Boolean(is_on) => is_on.to_string(),
        Value::Array(items) => items.iter().map(text_of).collect::<Option<Vec<_>>>()?.join(","),
        Value::Datetime(_) | Value::Table(_) => return None,
    })
}

/// The text of a list that was written as an array.
fn joined(name: &str, value: &Value) -> Option<Value> {
    let (_, divider) = LISTS.iter().find(|(list, _)| *list == name)?;
    let items: Vec<&str> = value.as_array()?.iter().map(Value::as_str).collect::<Option<_>>()?;
    Some(items.join(divider).into())
}

fn unknown(key: &str, before_known: &str, known: &[String]) -> String {
    let near = nearest(&dashed(key), known.iter().map(String::as_str));
    match first_settings::cure_for(&dotted(key))
        .or(near.map(|name| format!("did you mean {name}?")))
    {
        Some(cure) => format!("there is no setting {key:?}: {cure}"),
        None => format!("there is no setting {key:?}; {before_known}: {}", known.join(", ")),
    }
}

/// The names of the settings of `T`.
fn names<T: Args>() -> Vec<String> {
    let command = T::augment_args(clap::Command::new("serve"));
    command.get_arguments().map(|argument| dashed(argument.get_id().as_str())).collect()
}

/// The name of the option for which `name` is an alias, or else `name` itself.
fn without_alias(name: String) -> String {
    let command = RawConfig::augment_args(clap::Command::new("serve"));
    let has_alias = |option: &&clap::Arg| {
        option.get_all_aliases().is_some_and(|aliases| aliases.contains(&name.as_str()))
    };
    let option = command.get_arguments().find(has_alias);
    option.map_or(name, |option| dashed(option.get_id().as_str()))
}

fn dashed(name: &str) -> String {
    name.replace(['_', '.'], "-")
}

fn one_line(text: &str) -> String {
    plain(text.trim().trim_end_matches('.')).replace('\n', " ")
}

#[cfg(test)]
mod tests {
    use super::super::Config;
    use super::*;
    use hutong_testkit::TempDir;

    #[test]
    fn settings_have_either_spelling_and_options_beat_them() {
        let text = "data_dir = \"/d\"\nsegment-bytes = \"64MiB\"\nshards = 1\n";
        let file = RawConfig::from_text(text).unwrap();
        let flags = RawConfig { shards: Some(2), ..RawConfig::default() };
        let config = Config::new(flags.over(file), &[0, 1]).unwrap();
        assert_eq!(config.data_dir, PathBuf::from("/d"));
        assert_eq!((config.shards, config.segment_bytes), (2, Some(64 << 20)));
    }

    #[test]
    fn durations_paths_and_settings_of_the_cluster_are_read() {
        let text = "data-dir = '~/d'\nconnections.max.idle.ms = '2m'\nlog-retention-ms = '1d'\n\
                    auto.create.topics.enable = false\nlog.cleanup.policy = ['compact', 'delete']";
        let config = Config::new(RawConfig::from_text(text).unwrap(), &[0]).unwrap();
        assert_eq!(config.data_dir, std::env::home_dir().unwrap().join("d"));
        assert_eq!(config.connections_max_idle.unwrap().as_secs(), 120);
        let values = Vec::from_iter(config.first_settings.into_values());
        assert_eq!(values, ["false", "compact,delete", "86400000"]);
    }

    #[test]
    fn options_about_listeners_beat_all_that_the_file_says_of_them() {
        let several = "listeners = \"A://127.0.0.1:9092,PLAINTEXT://127.0.0.1:19092\"\n\
                       advertised-listeners = \"A://a:9092\"\n\
                       listener-security-protocol-map = \"A:PLAINTEXT\"";
        let one = "listen = \"0.0.0.0:9092\"\nadvertise = \"b1\"";
        let names = |file: &str, flags: RawConfig| {
            let config = Config::new(flags.over(RawConfig::from_text(file).unwrap()), &[0]);
            let listeners = config.unwrap().listeners.into_iter();
            listeners
                .map(|listener| (listener.name, listener.reach.advertise_host))
                .collect::<Vec<_>>()
        };
        let told = |name: &str, host: &str| (name.to_string(), host.to_string());
        let listen = RawConfig { listen: Some("127.0.0.1:1".into()), ..RawConfig::default() };
        assert_eq!(names(several, listen.clone()), [told("PLAINTEXT", "127.0.0.1")]);
        assert_eq!(names(one, listen), [told("PLAINTEXT", "b1")]);
        let listeners = Some("PLAINTEXT://127.0.0.1:1".into());
        let listeners = RawConfig { listeners, ..RawConfig::default() };
        assert_eq!(names(one, listeners), [told("PLAINTEXT", "127.0.0.1")]);
    }

    #[test]
    fn a_mistake_is_told_with_its_line() {
        let dir = TempDir::default();
        let path = dir.join("file");
        for (line, parts) in [
            ("shrads = 1", ["shrads", "shards"]),
            ("journal-sync = \"maybe\"", ["journal-sync", "maybe"]),
            ("log_level =", ["TOML", "line 3"]),
            ("node_id = 3", ["node_id", "twice"]),
            ("node.id = 3", ["node.id", "twice"]),
            ("ssl.keystore.location = \"a.jks\"", ["ssl.keystore.location", "PEM"]),
            ("listener.name.a.shards = 1", ["a single listener", "ssl-key"]),
            ("listener.name.a.ssl.key = 1", ["listener.name.a.ssl.key", "can't be used"]),
            ("ssl.key = ''", ["ssl.key", "is empty"]),
            ("log.dirs = \"/d\"", ["log.dirs", "data-dir"]),
            ("log.dirs=/d", ["TOML", "data-dir"]),
            ("log.retention.hours = 1", ["log.retention.hours", "log.retention.ms"]),
            ("retention.ms = 1", ["retention.ms", "log.retention.ms"]),
            ("transaction.max.timout.ms = 1", ["timout", "did you mean transaction.max.timeout"]),
            ("log.retention.ms = '3M'", ["log.retention.ms", "minutes or months"]),
            ("shards = 'two'", ["the text \"two\"", "a whole number"]),
            ("data-dir = '$HOME/d'", ["$HOME", "whole path"]),
            ("shards\u{a0}= 1", ["no-break space", "plain space"]),
            ("\u{a0}\u{a0}shards = 1", ["no-break space", "plain space"]),
            ("journal-sync = 'dsync\u{a0}'", ["journal-sync", "no-break space"]),
            ("[section]", ["section", "there is no setting"]),
        ] {
            std::fs::write(&path, format!("# settings\r\nnode-id = 1\r\n{line}\r\n")).unwrap();
            let said = RawConfig::from_file(&path).unwrap_err().to_string();
            let place = format!("{}, line 3: ", path.display());
            assert!(said.starts_with(&place), "{said}");
            assert!(parts.iter().all(|part| said.contains(part)), "{said}");
        }
    }
}
