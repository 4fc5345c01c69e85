//! The settings of ACLs. Clients see them as broker settings.
//!
//! They are stored apart from the other broker settings, because AlterConfigs resets all broker
//! settings that it doesn't name. That must never turn ACLs off.

use std::collections::BTreeSet;

use super::{Access, AccessChange};
use crate::metadata::settings::setting::{
    ConfigChange, ConfigError, ConfigSource, DescribedConfig, Rule, Setting, Value, boolean, text,
};

const AUTHORIZER: Setting = boolean("hutong.authorizer", false)
    .about("Whether ACLs count. If not, every client may do everything.");
const OPEN_WITHOUT_ACL: Setting = boolean("allow.everyone.if.no.acl.found", false)
    .about("Whether every client may do everything with a resource that has no ACL.");
const SUPER_USERS: Setting = text("super.users", "", Rule::Any)
    .about("Principals that may do everything, with semicolons between them.");
const NODE_SUPER_USERS: Setting = Setting {
    name: "hutong.node.super.users",
    rule: Rule::ReadOnly { why: "It is set with --super-users when the node is started" },
    documentation: "Principals that may do everything on this node.",
    ..SUPER_USERS
};

/// Whether a broker setting is one of the settings of ACLs.
pub(crate) fn is_access_setting(name: &str) -> bool {
    [AUTHORIZER, OPEN_WITHOUT_ACL, SUPER_USERS, NODE_SUPER_USERS]
        .iter()
        .any(|setting| setting.name == name)
}

/// The change that a client asks for with these settings.
///
/// # Errors
/// A sentence that names the setting.
pub(crate) fn change_of(changes: &[(String, ConfigChange)]) -> Result<AccessChange, ConfigError> {
    let mut authorizer = None;
    let mut open_without_acl = None;
    let mut super_users = None;
    for (name, change) in changes {
        let value = match change {
            ConfigChange::Set(value) => Some(value.as_str()),
            ConfigChange::Delete => None,
            _ => return Err(ConfigError(format!("{name} can only be set or deleted"))),
        };
        let flag = |setting: Setting| {
            setting.parse(value.unwrap_or("false")).map(|value| value == Value::Boolean(true))
        };
        let is_repeated = if name == AUTHORIZER.name {
            authorizer.replace(flag(AUTHORIZER)?).is_some()
        } else if name == OPEN_WITHOUT_ACL.name {
            open_without_acl.replace(flag(OPEN_WITHOUT_ACL)?).is_some()
        } else if name == SUPER_USERS.name {
            let listed = value.unwrap_or_default().split(';').map(str::trim);
            let listed = listed.filter(|principal| !principal.is_empty()).map(str::to_owned);
            super_users.replace(listed.collect()).is_some()
        } else if name == NODE_SUPER_USERS.name {
            // The node's own super users are read-only, so changing them is always an error.
            flag(NODE_SUPER_USERS)?
        } else {
            return Err(ConfigError(format!(
                "{name} can't be changed together with the settings of ACLs: send two requests"
            )));
        };
        if is_repeated {
            return Err(ConfigError(format!("{name} is there twice: name it once")));
        }
    }
    Ok(AccessChange::Settings { authorizer, open_without_acl, super_users })
}

/// A list of principals as one text.
pub(super) fn joined(principals: &BTreeSet<String>) -> String {
    principals.iter().map(String::as_str).collect::<Vec<_>>().join(";")
}

/// The settings that a change sets, each as `name=value`.
pub(super) fn in_words(flags: [Option<bool>; 2], super_users: Option<&BTreeSet<String>>) -> String {
    let flags = [AUTHORIZER, OPEN_WITHOUT_ACL].into_iter().zip(flags);
    let flags = flags.filter_map(|(setting, flag)| Some(format!("{}={}", setting.name, flag?)));
    let users = super_users.map(|users| format!("{}={}", SUPER_USERS.name, joined(users)));
    flags.chain(users).collect::<Vec<_>>().join(", ")
}

impl Access {
    /// The settings with their values. `of_node` are the node's own super users.
    pub(crate) fn describe_settings(&self, of_node: &[String]) -> [DescribedConfig; 4] {
        let described = |setting: Setting, value: String| {
            setting.describe(Some(&value).filter(|value| **value != setting.default_text()))
        };
        let mut of_node = described(NODE_SUPER_USERS, of_node.join(";"));
        if !of_node.default {
            of_node.source = ConfigSource::Static;
        }
        [
            described(AUTHORIZER, self.authorizer.to_string()),
            described(OPEN_WITHOUT_ACL, self.open_without_acl.to_string()),
            described(SUPER_USERS, joined(&self.super_users)),
            of_node,
        ]
    }
}
