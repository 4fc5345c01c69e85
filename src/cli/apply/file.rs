//! The TOML file that `hutong apply` reads and `hutong export` writes. docs/operate/apply.md has an
//! example.

use std::collections::BTreeMap;
use std::num::{NonZeroU8, NonZeroU32};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use super::rules::{Acls, Quota};
use crate::{complain, user};
use hutong_client::access::shown;
use hutong_node::config::text_file;
use hutong_protocol::model::text::line_at;
use hutong_protocol::model::units;
use hutong_protocol::security::secret::Secret;
use hutong_tls::secret_file::{read_password, stray_space};

#[derive(Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct File {
    pub cluster: Settings,
    pub topics: BTreeMap<String, DeclaredTopic>,
    pub groups: BTreeMap<String, Settings>,
    pub users: BTreeMap<String, User>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub acls: Vec<Acls>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub quotas: Vec<Quota>,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct DeclaredTopic {
    pub partitions: Option<NonZeroU32>,
    pub replication_factor: Option<NonZeroU8>,
    /// Whether some partitions of an existing topic have more replicas than that.
    #[serde(skip)]
    pub has_more_replicas: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub settings: Settings,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct User {
    password_file: Option<PathBuf>,
    #[serde(skip)]
    pub password: Option<Secret>,
}

/// Settings by their full, dotted names. The values are as a broker takes them, without units.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(try_from = "Table", into = "Table")]
pub struct Settings(pub BTreeMap<String, String>);

impl File {
    /// Reads the TOML file, and the password files that it names. An error names the faulty file.
    pub fn read(path: &Path) -> Result<File, String> {
        let text = text_file::read(path)?;
        let mut file: File = toml::from_str(&text).map_err(|error| {
            let at = error.span().map_or(0, |span| span.start);
            let typed = text.lines().nth(line_at(&text, at) - 1).unwrap_or_default();
            let is_dotted = typed.starts_with('[')
                && error.message().starts_with("unknown field")
                && typed.matches('.').count() > 1;
            let cure = if is_dotted { "; a name with dots needs quotes" } else { "" };
            text_file::mistake(path, &text, at, &format!("{}{cure}", error.message()))
        })?;
        file.check().map_err(|why| format!("{}: {why}", path.display()))?;
        for (name, user) in &mut file.users {
            let beside = user.password_file.as_ref().map(|name| path.with_file_name(name));
            user.password = beside.as_deref().map(read_password).transpose()?;
            if let Some(space) = user.password.as_ref().and_then(stray_space) {
                complain(&format!("the password of user {name} {space}"));
            }
        }
        Ok(file)
    }

    /// Whether the file has no setting, topic, group, user, ACL or quota.
    pub fn is_empty(&self) -> bool {
        let File { cluster, topics, groups, users, acls, quotas } = self;
        cluster.0.len() + topics.len() + groups.len() + users.len() + acls.len() + quotas.len() == 0
    }

    /// Finds the mistakes in the file that a cluster would only refuse after `apply` has made some
    /// of the changes.
    fn check(&self) -> Result<(), String> {
        let mut topics = BTreeMap::new();
        for name in self.topics.keys() {
            if let Some(other) = topics.insert(name.replace('.', "_"), name) {
                return Err(format!("the topics {other} and {name} differ only in '.' and '_'"));
            }
        }
        for name in self.users.keys() {
            let bare = user::name(name).map_err(|why| format!("user {name}: {why}"))?;
            if bare != *name {
                return Err(format!("user {name}: write only {bare}"));
            }
        }
        let mut entities = Vec::from_iter(self.quotas.iter().map(|quota| &quota.entity));
        entities.sort();
        match entities.windows(2).find(|pair| pair[0] == pair[1]) {
            Some(pair) => Err(format!("{} has two tables of quotas: join them", shown(pair[0]))),
            None => Ok(()),
        }
    }
}

impl Settings {
    /// Adds the settings of a TOML table, with `prefix` before their names. TOML turns a name with
    /// dots into nested tables, which are flattened again here.
    fn add(&mut self, prefix: &str, table: Table) -> Result<(), String> {
        for (key, value) in table {
            let name = format!("{prefix}{key}");
            if let Value::Table(inner) = value {
                self.add(&format!("{name}."), inner)?;
                continue;
            }
            let value = text_of(&value).and_then(|text| units::setting(&name, &text));
            let value = value.map_err(|why| format!("{name}: {why}"))?;
            if self.0.insert(name.clone(), value).is_some() {
                return Err(format!("{name} is given twice"));
            }
        }
        Ok(())
    }
}

impl TryFrom<Table> for Settings {
    type Error = String;

    fn try_from(table: Table) -> Result<Settings, String> {
        let mut settings = Settings::default();
        settings.add("", table).map(|()| settings)
    }
}

impl From<Settings> for Table {
    fn from(settings: Settings) -> Table {
        let all = settings.0.iter();
        all.map(|(name, value)| (name.clone(), with_unit(name, value).into())).collect()
    }
}

/// A setting's value with its unit, such as `7d`, or unchanged if the setting has no unit.
pub fn with_unit(name: &str, value: &str) -> String {
    units::setting_with_unit(name, value).unwrap_or_else(|| value.to_owned())
}

/// A single TOML value as text. Template engines write 604800000 as `6.048e+08`, so a float without
/// a fraction becomes an integer again.
pub fn text_of(value: &Value) -> Result<String, String> {
    match value {
        Value::String(text) => Ok(text.clone()),
        Value::Float(number) => Ok(number.to_string()),
        Value::Integer(_) | Value::Boolean(_) => Ok(value.to_string()),
        _ => Err("write a number, true, false, or a text such as \"compact,delete\"".into()),
    }
}

/// Whether a value is its type's default. `hutong export` leaves such values out of the file.
pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
