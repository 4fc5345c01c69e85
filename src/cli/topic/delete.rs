//! The `hutong topic delete` command.

use anyhow::ensure;
use clap::Args;
use kafka_protocol::messages::DeleteTopicsRequest;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;

use super::server_error;
use crate::cli::output::print;
use hutong_client::cluster::{Cluster, topic};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::text::printable;

/// The first version whose requests name topics by name or by id. Older ones hold names only.
const VERSION_WITH_IDS: i16 = 6;

#[derive(Debug, Args)]
#[command(long_about = "Delete topics with all their records. There is no way back.\n\n\
                  Examples:\n\n  \
                  hutong topic delete orders\n  \
                  hutong topic delete orders payments --if-exists")]
pub struct DeleteArgs {
    /// The topics' names
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    /// Succeed also where there is no topic of that name
    #[arg(long)]
    if_exists: bool,
}

/// Deletes each topic that can be deleted. Fails if one couldn't be.
pub fn run(cluster: &mut Cluster, args: &DeleteArgs) -> anyhow::Result<()> {
    let version = cluster.controller()?.version::<DeleteTopicsRequest>()?;
    let mut request = DeleteTopicsRequest::default().with_timeout_ms(cluster.timeout_ms());
    if version >= VERSION_WITH_IDS {
        let named = |name: &String| DeleteTopicState::default().with_name(Some(topic(name)));
        request.topics = args.names.iter().map(named).collect();
    } else {
        request.topic_names = args.names.iter().map(|name| topic(name)).collect();
    }
    let answer = cluster.ask_controller(&request, |answer| {
        answer.responses.iter().map(|topic| topic.error_code).collect()
    })?;
    let mut failures = Vec::new();
    for result in &answer.responses {
        let name = result.name.as_ref().map(|name| printable(name)).unwrap_or_default();
        match ErrorCode(result.error_code) {
            ErrorCode::NONE => print(&format!("topic {name} deleted\n"))?,
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION if args.if_exists => {
                print(&format!("there is no topic {name}\n"))?;
            }
            ErrorCode(code) => {
                let why = server_error(code, result.error_message.as_ref());
                failures.push(format!("can't delete topic {name}: {why}"));
            }
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("; "));
    Ok(())
}
