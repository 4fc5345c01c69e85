//! Compares the settings of both clusters' brokers. They aren't copied, but hold for each topic and
//! group that is created after a move.

use anyhow::{Context, Result};

use hutong_client::cluster::Cluster;
use hutong_client::mirror::survey::Pair;
use hutong_client::settings::{Described, Of, describe, is_set, value_of};

const DIFFERENCE: &str = "log.message.timestamp.difference.max.ms";

/// Kafka's other names for a setting, in the order in which they count, each with its unit.
const SPELLINGS: [(&str, &str, i64); 5] = [
    ("log.retention.ms", "log.retention.minutes", 60_000),
    ("log.retention.ms", "log.retention.hours", 3_600_000),
    ("log.roll.ms", "log.roll.hours", 3_600_000),
    ("log.message.timestamp.before.max.ms", DIFFERENCE, 1),
    ("log.message.timestamp.after.max.ms", DIFFERENCE, 1),
];

/// The settings of the source's brokers that clients would miss.
pub fn of_brokers(pair: &mut Pair) -> Result<Vec<String>> {
    let of = |cluster: &mut Cluster| -> Result<Vec<Described>> {
        let id = cluster.controller_id()?.to_string();
        describe(cluster, &[Of::Broker(&id)])?.pop().context("the answer is empty")?.1
    };
    let failed = |side| format!("the settings of the {side}'s brokers can't be compared");
    let source = of(&mut pair.source).with_context(|| failed("source"))?;
    let mut target = of(&mut pair.target).with_context(|| failed("target"))?;
    target.retain(|it| !it.read_only);
    let notes = source.iter().filter(|it| is_set(it)).filter_map(|it| {
        let (name, value) = (it.name.as_str(), it.value.as_deref().unwrap_or_default());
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

/// Says how the source's value of a setting differs from the one `here`.
fn difference(source: &[Described], here: &Described) -> Option<String> {
    let (name, here_value) = (here.name.as_str(), here.value.as_deref()?);
    let others = SPELLINGS.iter().filter(|it| it.0 == name).map(|it| (it.1, it.2));
    let known = [(name, 1)].into_iter().chain(others).filter_map(|(name, unit)| {
        let setting = source.iter().find(|it| it.name.as_str() == name)?;
        Some((name, value_of(source, name)?, unit, is_set(setting)))
    });
    let (spelled, written, unit, was_set) = known.min_by_key(|it| !it.3)?;
    // Each negative number means that there is no limit.
    let plain = |text: &str, unit: i64| match text.parse::<i64>() {
        Ok(number) => number.saturating_mul(unit).max(-1).to_string(),
        Err(_) => text.to_lowercase(),
    };
    // The defaults for topics also differ between Kafka's releases.
    let (value, counts) =
        (plain(written, unit), was_set || is_set(here) || name.starts_with("log."));
    let by = if spelled == name { String::new() } else { format!(" ({spelled}={written})") };
    (counts && value != plain(here_value, 1)).then(|| {
        let value = if by.is_empty() { written } else { &value };
        format!(
            "{name} of the brokers: it is {value}{by}, and {here_value} here, which 'hutong \
             cluster config set' changes"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use hutong_client::cluster::text;

    /// A value that ends in '?' is a default.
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
            assert_eq!(said.as_ref().and_then(|it| it.split(' ').nth(6)), value, "{said:?}");
        }
    }
}
