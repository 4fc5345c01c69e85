//! The commands `hutong schema compatibility` and `hutong schema mode`. Each shows or changes a
//! setting of one subject, or the registry's default.

use anyhow::{Context, Result};
use clap::builder::PossibleValuesParser;
use clap::{ArgGroup, Args};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Map, Value, json};
use ureq::http::Method;

use super::list::live_numbers;
use super::names;
use crate::complain;
use crate::output::print_as;
use crate::registry::Remote;
use hutong_client::registry::{Compatibility, in_path};
use hutong_protocol::model::text::printable;

const LEVELS: [&str; 7] = [
    "BACKWARD",
    "BACKWARD_TRANSITIVE",
    "FORWARD",
    "FORWARD_TRANSITIVE",
    "FULL",
    "FULL_TRANSITIVE",
    "NONE",
];

#[derive(Debug, Args)]
#[command(
    about = "Show or set what a new version must be compatible with",
    long_about = "Show or set what a new version must be compatible with. With BACKWARD, it must \
                  read the records of the latest version. With FORWARD, the latest version must \
                  read its records. FULL asks both. The TRANSITIVE levels ask that of all \
                  versions.\n\n\
                  Examples:\n\n  \
                  hutong schema compatibility orders-value\n  \
                  hutong schema compatibility orders-value --set FULL_TRANSITIVE\n  \
                  hutong schema compatibility --default --set FULL",
    group = ArgGroup::new("change").args(["set", "policy"]).multiple(true).requires("whose")
)]
pub struct CompatibilityArgs {
    #[command(flatten)]
    target: SettingOwner,
    /// The level to set
    #[arg(long, value_name = "LEVEL", ignore_case = true, conflicts_with = "unset")]
    #[arg(value_parser = PossibleValuesParser::new(LEVELS))]
    set: Option<String>,
    /// For JSON Schema: LENIENT lets optional properties come and go
    #[arg(long, ignore_case = true, conflicts_with = "unset")]
    #[arg(value_parser = PossibleValuesParser::new(["STRICT", "LENIENT"]))]
    policy: Option<String>,
}

#[derive(Debug, Args)]
#[command(
    about = "Show or set whether schemas can be registered",
    long_about = "Show or set whether schemas can be registered. READONLY refuses all changes. \
                  IMPORT takes ids and versions as 'hutong schema register' names them, and checks \
                  no compatibility.\n\n\
                  Examples:\n\n  \
                  hutong schema mode\n  \
                  hutong schema mode orders-value --set READONLY\n  \
                  hutong schema mode --default --set IMPORT"
)]
pub struct ModeArgs {
    #[command(flatten)]
    target: SettingOwner,
    /// The mode to set
    #[arg(long, value_name = "MODE", ignore_case = true, conflicts_with = "unset")]
    #[arg(requires = "whose")]
    #[arg(value_parser = PossibleValuesParser::new(["READWRITE", "READONLY", "IMPORT"]))]
    set: Option<String>,
    /// Set IMPORT although there are schemas already
    #[arg(long, requires = "set")]
    force: bool,
}

// Whose setting is meant. A change must name it, so that a forgotten subject doesn't change all.
// This is no doc comment, because clap would show it instead of the command's own description.
#[derive(Debug, Args)]
struct SettingOwner {
    /// The subject
    #[arg(value_parser = names::subject, group = "whose")]
    subject: Option<String>,
    /// The registry's default, which holds for all subjects without a setting of their own
    #[arg(long, group = "whose")]
    default: bool,
    /// Let the subject follow the default again
    #[arg(long, requires = "subject", conflicts_with = "default")]
    unset: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Deserialize)]
struct Mode {
    mode: String,
}

impl SettingOwner {
    /// The path of the setting below `root`, which is `/config` or `/mode`.
    fn path(&self, root: &str) -> String {
        let below = self.subject.as_ref().map(|subject| format!("/{}", in_path(subject)));
        format!("{root}{}", below.unwrap_or_default())
    }

    fn title(&self) -> String {
        let of_subject = |subject: &String| format!("subject {}", printable(subject));
        self.subject.as_ref().map_or("the default".into(), of_subject)
    }

    /// Sets the fields that have a value, or removes the setting for `--unset`.
    fn change(
        &self,
        remote: &Remote,
        path: &str,
        fields: &[(&str, &Option<String>)],
    ) -> Result<()> {
        let fields = fields.iter().filter_map(|(name, value)| {
            Some((name.to_string(), value.as_ref()?.to_ascii_uppercase().into()))
        });
        let fields: Map<String, Value> = fields.collect();
        let changed = if self.unset {
            let removed = remote.send::<IgnoredAny>(Method::DELETE, path, None);
            removed.or_else(|failure| failure.is_not_found().then_some(IgnoredAny).ok_or(failure))
        } else if fields.is_empty() {
            Ok(IgnoredAny)
        } else {
            remote.send(Method::PUT, path, Some(&fields.into()))
        };
        changed.with_context(|| format!("can't change {}", self.title()))?;
        // Settings may precede the first version, but the name may as well be misspelt.
        if let Some(subject) = &self.subject
            && live_numbers(remote.registry(), subject).is_ok_and(|numbers| numbers.is_empty())
        {
            complain(&format!("subject {subject} has no version yet"));
        }
        Ok(())
    }

    fn print(&self, value: &str, is_own: bool, mut facts: Value) -> Result<()> {
        facts["subject"] = json!(self.subject);
        facts["is_default"] = (!is_own).into();
        let origin = if is_own || self.subject.is_none() { "" } else { ", by default" };
        print_as(self.json, || facts, || format!("{}: {value}{origin}\n", self.title()))
    }
}

/// Changes the compatibility if the options say so, and prints the one that holds then.
pub fn compatibility(remote: &Remote, args: &CompatibilityArgs) -> Result<()> {
    let target = &args.target;
    let fields = [("compatibility", &args.set), ("compatibilityPolicy", &args.policy)];
    target.change(remote, &target.path("/config"), &fields)?;
    let found = remote.registry().compatibility(target.subject.as_deref());
    let Compatibility { level, policy, is_own } = found.context("can't read the compatibility")?;
    let (name, words) =
        if policy.is_lenient { ("LENIENT", " and LENIENT") } else { ("STRICT", "") };
    target.print(&format!("{level}{words}"), is_own, json!({ "level": level, "policy": name }))
}

/// Changes the mode if the options say so, and prints the one that holds then.
pub fn mode(remote: &Remote, args: &ModeArgs) -> Result<()> {
    let registry = remote.registry();
    let target = &args.target;
    let path = target.path("/mode");
    let force = if args.force { "?force=true" } else { "" };
    target.change(remote, &format!("{path}{force}"), &[("mode", &args.set)])?;
    let own = registry.get::<Mode>(&path);
    let is_own = own.is_ok() && target.subject.is_some();
    let found = match own {
        Err(failure) if failure.is_not_found() => {
            registry.get(&format!("{path}?defaultToGlobal=true")).or_else(|_| registry.get("/mode"))
        }
        own => own,
    };
    let mode = printable(&found.context("can't read the mode")?.mode);
    target.print(&mode, is_own, json!({ "mode": mode }))
}
