//! The `hutong group alter` command.

use anyhow::Context;
use clap::Args;

use crate::output::{plural, print};
use crate::settings::{Setting, changes, in_effect, warn_of_idle, with_old_values};
use hutong_client::cluster::Cluster;
use hutong_client::settings::{Of, alter};
use hutong_protocol::model::text::printable;

#[derive(Debug, Args)]
#[command(
    group = clap::ArgGroup::new("change").required(true).multiple(true),
    about = "Change the settings of a consumer group or share group",
    long_about = "Change the settings of a consumer group or share group.\n\n\
                  Settings that are not named stay as they are. The group need not exist yet, and \
                  its settings stay when it is deleted.\n\n\
                  Examples:\n\n  \
                  hutong group alter billing --config consumer.session.timeout.ms=10000\n  \
                  hutong group alter workers --config hutong.backoff.ms=1000\n  \
                  hutong group alter billing --delete-config consumer.session.timeout.ms"
)]
pub struct AlterArgs {
    /// The group's id
    #[arg(value_name = "GROUP")]
    id: String,
    /// A setting to set; may be given again for others
    #[arg(short, long, value_name = "KEY=VALUE", group = "change")]
    config: Vec<Setting>,
    /// A setting to put back to that of all groups; may be given again for others
    #[arg(long, value_name = "KEY", group = "change")]
    delete_config: Vec<String>,
}

/// Changes a group's settings. The cluster makes all of the changes, or none.
pub fn run(cluster: &mut Cluster, args: &AlterArgs) -> anyhow::Result<()> {
    let id = printable(&args.id);
    let of = Of::Group(&args.id);
    let changes = changes(&args.config, &args.delete_config);
    let changes = Vec::from_iter(changes);
    let old = in_effect(cluster, of);
    alter(cluster, of, changes.clone())
        .with_context(|| format!("can't change the settings of group {id}"))?;
    warn_of_idle(cluster, of, &args.config, |_| None);
    print(&format!("group {id}: {} changed\n", plural(changes.len(), "setting")))?;
    print(&with_old_values(of, &changes, &old))
}
