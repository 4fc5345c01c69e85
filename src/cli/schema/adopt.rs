//! The `hutong schema adopt` command.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use clap::Args;

use crate::output::print;
use crate::{complain, confirm};
use hutong_client::cluster::Cluster;
use hutong_client::records::leaders::Leaders;
use hutong_client::settings::{Of, alter, own, validate};
use hutong_protocol::model::MIRROR_SOURCE;
use hutong_protocol::model::schemas::{REGISTRY_MARK, SCHEMAS_TOPIC};

#[derive(Debug, Args)]
#[command(
    about = "Let Hutong's registry take over the topic _schemas from another",
    long_about = "Let Hutong's registry take over the topic _schemas from another registry. Until \
                  then, it only reads that topic. Stop the other registry first, and promote the \
                  topic if a mirror has copied it. All ids stay, and new ones begin after a gap. \
                  The command talks to the brokers, and needs a confirmation or --execute.\n\n\
                  Example:\n\n  \
                  hutong mirror promote --from kafka:9092 _schemas\n  \
                  hutong schema adopt"
)]
pub struct AdoptArgs {
    /// Don't ask for a confirmation
    #[arg(long)]
    execute: bool,
}

/// Whether a topic with these settings of its own belongs to the built-in registry.
pub fn is_adopted(settings: &BTreeMap<String, String>) -> bool {
    settings.get(REGISTRY_MARK).is_some_and(|mark| mark == "true")
}

/// Marks the topic as that of the built-in registry.
pub fn run(cluster: &mut Cluster, args: &AdoptArgs) -> Result<()> {
    let topic = Of::Topic(SCHEMAS_TOPIC);
    let failed = || format!("can't adopt {SCHEMAS_TOPIC}");
    ensure!(
        Leaders::find(cluster, SCHEMAS_TOPIC, false).with_context(failed)?.is_some(),
        "there is no topic {SCHEMAS_TOPIC} to adopt: the registry makes its own with the first \
         schema, and 'hutong mirror' copies that of another cluster"
    );
    let settings = own(cluster, &[topic]).with_context(failed)?.remove(SCHEMAS_TOPIC);
    let settings = settings.unwrap_or_default();
    ensure!(
        !settings.contains_key(MIRROR_SOURCE),
        "topic {SCHEMAS_TOPIC} is still a mirror's copy: stop the other registry, and run 'hutong \
         mirror promote --from SOURCE {SCHEMAS_TOPIC}' first"
    );
    if is_adopted(&settings) {
        return print(&format!("topic {SCHEMAS_TOPIC} belongs to Hutong's registry already\n"));
    }
    let changes = [(REGISTRY_MARK, Some("true")), ("cleanup.policy", Some("compact"))];
    validate(cluster, topic, changes).with_context(failed)?;
    if !args.execute {
        complain("stop the other registry first: it can't write to the topic afterwards");
        confirm::ask(&format!("take topic {SCHEMAS_TOPIC} from the other registry"))?;
    }
    alter(cluster, topic, changes).with_context(failed)?;
    print(&format!("topic {SCHEMAS_TOPIC} adopted: Hutong's registry takes new schemas now\n"))
}
