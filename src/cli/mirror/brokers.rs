//! Compares the broker settings of the source and the target cluster. A mirror doesn't copy these
//! settings, but they apply to each topic and group that is created after the move.

use anyhow::{Context, Result};

use hutong_client::cluster::Cluster;
use hutong_client::mirror::survey::Pair;
use hutong_client::settings::{Described, Of, describe, is_set, value_of};

const DIFFERENCE: &str = "log.message.timestamp.difference.max.ms";

/// Another name under which Kafka accepts a broker setting, possibly in a coarser unit.
struct Alias {
    setting: &'static str,
    name: &'static str,
    /// The factor that converts a value of the alias to the unit of the setting.
    factor: i64,
}

/// Kafka's other names for broker settings. If a setting has several, the earlier one wins.
const ALIASES: [Alias; 5] = [
    Alias { setting: "log.retention.ms", name: "log.retention.minutes", factor: 60_000 },
    Alias { setting: "log.retention.ms", name: "log.retention.hours", factor: 3_600_000 },
    Alias { setting: "log.roll.ms", name: "log.roll.hours", factor: 3_600_000 },
    Alias { setting: "log.message.timestamp.before.max.ms", name: DIFFERENCE, factor: 1 },
    Alias { setting: "log.message.timestamp.after.max.ms", name: DIFFERENCE, factor: 1 },
];

/// The value that the source's brokers have under one of a setting's names.
struct SourceValue<'a> {
    name: &'a str,
    written: &'a str,
    /// The factor that converts `written` to the unit of the setting.
    factor: i64,
    /// False if the value is Kafka's default.
    was_set: bool,
}

/// Returns a message for each setting of the source's brokers that clients would miss at the
/// target.
pub fn of_brokers(pair: &mut Pair) -> Result<Vec<String>> {
    let of = |cluster: &mut Cluster| -> Result<Vec<Described>> {
        let id = cluster.controller_id()?.to_string();
        let (_, settings) =
            describe(cluster, &[Of::Broker(&id)])?.pop().context("the answer is empty")?;
        settings
    };
    let failed = |side| format!("the settings of the {side}'s brokers can't be compared");
    let source = of(&mut pair.source).with_context(|| failed("source"))?;
    let mut target = of(&mut pair.target).with_context(|| failed("target"))?;
    target.retain(|setting| !setting.read_only);
    let notes = source.iter().filter(|setting| is_set(setting)).filter_map(|setting| {
        let name = setting.name.as_str();
        let value = setting.value.as_deref().unwrap_or_default();
        let is_login = name.ends_with("sasl.enabled.mechanisms");
        let why = match name {
            _ if is_login && value.contains("GSSAPI") => "Hutong has no Kerberos",
            _ if is_login && value.contains("PLAIN") => "create the users of PLAIN here",
            "delegation.token.secret.key" => "Hutong has no delegation tokens",
            "transaction.two.phase.commit.enable" if value == "true" => "Hutong lacks it",
            "super.users" => "name them with 'hutong user super'",
            "allow.everyone.if.no.acl.found" => "set it with 'hutong cluster config'",
            _ => return None,
        };
        Some(format!("{name} of the brokers: {why}"))
    });
    Ok(notes.chain(target.iter().filter_map(|here| difference(&source, here))).collect())
}

/// Describes how the source's value of a broker setting differs from the target's value, `here`.
/// Returns `None` if they are equal, or if the difference doesn't matter.
fn difference(source: &[Described], here: &Described) -> Option<String> {
    let name = here.name.as_str();
    let here_value = here.value.as_deref()?;
    let aliases = ALIASES.iter().filter(|alias| alias.setting == name);
    let aliases = aliases.map(|alias| (alias.name, alias.factor));
    let known = [(name, 1)].into_iter().chain(aliases).filter_map(|(name, factor)| {
        let setting = source.iter().find(|setting| setting.name.as_str() == name)?;
        Some(SourceValue {
            name,
            written: value_of(source, name)?,
            factor,
            was_set: is_set(setting),
        })
    });
    // Kafka accepts some broker settings under several names. A value that an operator has set
    // under one name wins over the defaults of the other names.
    let SourceValue { name: spelled, written, factor, was_set } =
        known.min_by_key(|value| !value.was_set)?;
    // Each negative number means that there is no limit.
    let plain = |text: &str, unit: i64| match text.parse::<i64>() {
        Ok(number) => number.saturating_mul(unit).max(-1).to_string(),
        Err(_) => text.to_lowercase(),
    };
    let value = plain(written, factor);
    // The defaults for topics (`log.*`) differ between Kafka's releases, so they are compared even
    // if nobody has set them.
    let matters = was_set || is_set(here) || name.starts_with("log.");
    if !matters || value == plain(here_value, 1) {
        return None;
    }
    let by = if spelled == name { String::new() } else { format!(" ({spelled}={written})") };
    let value = if by.is_empty() { written } else { &value };
    Some(format!(
        "{name} of the brokers: it is {value}{by}, and {here_value} here, which 'hutong cluster \
         config set' changes"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use hutong_client::cluster::text;

    /// Parses `name=value` as a broker setting. A value that ends in '?' is marked as a default.
    fn setting(pair: &str) -> Described {
        let (name, value) = pair.trim_end_matches('?').split_once('=').unwrap();
        let setting = Described::default().with_name(text(name)).with_value(Some(text(value)));
        setting.with_config_source(if pair.ends_with('?') { 5 } else { 4 })
    }

    #[test]
    fn the_finest_spelling_that_is_set_counts() {
        for (source, here, value) in [
            ("log.retention.hours=-1", "log.retention.ms=5?", Some("-1")),
            ("log.retention.hours=1 log.retention.minutes=2", "log.retention.ms=5", Some("120000")),
            ("log.retention.hours=1 log.retention.ms=5", "log.retention.ms=5", None),
            ("log.roll.hours=1?", "log.roll.ms=3600000?", None),
            ("log.roll.hours=1?", "log.roll.ms=5", Some("3600000")),
        ] {
            let source = Vec::from_iter(source.split(' ').map(setting));
            let said = difference(&source, &setting(here));
            assert_eq!(
                said.as_ref().and_then(|message| message.split(' ').nth(6)),
                value,
                "{said:?}"
            );
        }
    }
}
