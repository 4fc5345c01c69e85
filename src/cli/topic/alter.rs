//! The `hutong topic alter` command.

use anyhow::Context;
use clap::Args;

use crate::complain;
use crate::confirm::accept_losses;
use crate::output::{plural, print};
use crate::settings::{Setting, changes, in_effect, warn_of_idle, with_old_values};
use hutong_client::cluster::Cluster;
use hutong_client::losses::losses;
use hutong_client::settings::{Of, without_effect};
use hutong_client::topic::change::alter;

#[derive(Debug, Args)]
#[command(
    group = clap::ArgGroup::new("change").required(true).multiple(true),
    about = "Change a topic's settings, or give it more partitions",
    long_about = "Change a topic's settings, or give it more partitions.\n\n\
                  Settings that are not named stay as they are. Partitions can only become more, \
                  and records with a key may then go to another partition than before. With \
                  cleanup.policy=compact, records without a key will vanish. If a part of \
                  the change is refused, none is made. A change that would delete records at once \
                  says how many, and needs a confirmation or --execute.\n\n\
                  Examples:\n\n  \
                  hutong topic alter orders --config retention.ms=1h\n  \
                  hutong topic alter orders --delete-config retention.ms\n  \
                  hutong topic alter orders --partitions 16"
)]
pub struct AlterArgs {
    /// The topic's name
    pub name: String,
    /// A setting to set; may be given again for others
    #[arg(short, long, value_name = "KEY=VALUE", group = "change")]
    config: Vec<Setting>,
    /// A setting to put back to its default; may be given again for others
    #[arg(long, value_name = "KEY", group = "change")]
    delete_config: Vec<String>,
    /// How many partitions the topic shall have
    #[arg(short, long, value_name = "N", group = "change",
          value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Make the change without asking, even if it deletes records at once
    #[arg(long)]
    execute: bool,
}

/// Changes a topic's settings and partitions. If the cluster refuses one change, none is made.
pub fn run(cluster: &mut Cluster, args: &AlterArgs) -> anyhow::Result<()> {
    let changes = Vec::from_iter(changes(&args.config, &args.delete_config));
    let of = Of::Topic(&args.name);
    let lost = losses(cluster, &[(of, changes.clone())])
        .with_context(|| format!("can't change the settings of topic {}", args.name))?;
    let old = if changes.is_empty() { Vec::new() } else { in_effect(cluster, of) };
    let old_values = with_old_values(of, &changes, &old);
    accept_losses(&lost, &old_values, args.execute)?;
    alter(cluster, &args.name, &changes, args.partitions)?;
    warn_of_idle(cluster, of, &args.config, |_| None);
    let deleted = args.delete_config.iter().map(String::as_str);
    for (name, _) in without_effect(cluster, of, deleted).unwrap_or_default() {
        complain(&format!("{name} is no setting with an effect, so deleting it changes nothing"));
    }
    if !changes.is_empty() {
        print(&format!("topic {}: {} changed\n", args.name, plural(changes.len(), "setting")))?;
        print(&old_values)?;
        if args.config.iter().any(asks_for_compaction) {
            print(
                "compaction keeps the last record of each key: records without a key will vanish, \
                 and new ones are refused\n",
            )?;
        }
    }
    if let Some(count) = args.partitions {
        let name = &args.name;
        let partitions = plural(count as usize, "partition");
        print(&format!("topic {name} has {partitions} now\n"))?;
    }
    Ok(())
}

fn asks_for_compaction(setting: &Setting) -> bool {
    setting.key == "cleanup.policy"
        && setting.value.split(',').any(|policy| policy.trim() == "compact")
}
