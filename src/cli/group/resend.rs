//! The `hutong group resend-dead` command. It finds the topics with a share group's dead letters,
//! and has `client/queue/resend` send them back.

use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use clap::Args;

use crate::complain;
use crate::output::{plural, print};
use crate::retry::RetryArgs;
use hutong_client::cluster::Cluster;
use hutong_client::command_line::signals::stop_on_signal;
use hutong_client::queue::describe::{queues, share_group};
use hutong_client::queue::resend::{LetterPosition, ResendOutcome, Resender, Which};
use hutong_client::settings::{Of, describe, value_of};
use hutong_protocol::model::letters::{AND_MORE, TOPICS};
use hutong_protocol::model::text::printable;

#[derive(Debug, Args)]
#[command(
    about = "Send a share group's dead letters back to their topics",
    long_about = "Send a share group's dead letters back to their topics.\n\n\
                  Each record is written again to the partition that it came from, so the topic's \
                  other groups get it again, too. The letters stay where they are. The share group \
                  GROUP.resent remembers which were sent, so a later run only sends new ones. The \
                  command fails if a job is gone, or can't be sent back.\n\n\
                  Examples:\n\n  \
                  hutong group resend-dead workers\n  \
                  hutong group resend-dead workers --only 0:17"
)]
pub struct ResendArgs {
    /// The share group's id
    #[arg(value_name = "GROUP")]
    pub group: String,
    /// The topic with the letters [default: the group's errors.deadletterqueue.topic.name, and
    /// the topics that the cluster has made for the group]
    #[arg(long, value_name = "TOPIC")]
    letters: Option<String>,
    /// Send just the letter at this place, even if a run has sent it or passed it over. If the
    /// letter has no copy, the record at its offset is sent unchecked
    #[arg(long, value_name = "PARTITION:OFFSET", value_parser = letter_position)]
    only: Option<LetterPosition>,
    #[command(flatten)]
    retry: RetryArgs,
}

fn letter_position(text: &str) -> Result<LetterPosition, &'static str> {
    let parse = || {
        let (partition, offset) = text.split_once(':')?;
        Some(LetterPosition { partition: partition.parse().ok()?, offset: offset.parse().ok()? })
    };
    parse().ok_or("write two numbers, such as 0:17")
}

/// Sends the dead letters that exist now. Letters that arrive meanwhile are left for the next run.
pub fn run(cluster: &mut Cluster, args: &ResendArgs) -> Result<()> {
    let group = printable(&args.group);
    let topics = match &args.letters {
        Some(topic) => vec![topic.clone()],
        None => letter_topics(cluster, &args.group)?,
    };
    ensure!(
        args.only.is_none() || topics.len() < 2,
        "share group {group} has letters in {}: name one of these topics with --letters",
        topics.join(", ")
    );
    let stop = Arc::default();
    stop_on_signal(Arc::clone(&stop))?;
    let retry_timeout = args.retry.retry_timeout(stop);
    let complain = &mut |line: &str| complain(line);
    let mut resender = Resender::new(cluster, &args.group, retry_timeout, complain);
    let ended = topics.iter().try_for_each(|letters| {
        if topics.len() > 1 {
            resender.advice = format!("--letters {letters} ");
        }
        resender.resend_from(letters, args.only.map_or(Which::All, Which::Forced))
    });
    let ResendOutcome { passed_over, gone, .. } = resender.outcome;
    let sent = plural(resender.outcome.sent, "dead letter");
    ended.with_context(|| format!("stopped with {sent} of share group {group} sent back"))?;
    ensure!(
        gone == 0,
        "{sent} of share group {group} sent back, {passed_over} passed over, and {} gone",
        plural(gone, "job")
    );
    ensure!(
        passed_over == 0,
        "{sent} of share group {group} sent back, and {passed_over} passed over"
    );
    ensure!(
        args.only.is_none() || resender.outcome.sent > 0,
        "--only names no letter of share group {group} that can be sent back"
    );
    print(&format!("{sent} of share group {group} sent back\n"))
}

/// The topics that the cluster has made for a group's dead letters, and the one that it names.
fn letter_topics(cluster: &mut Cluster, id: &str) -> Result<Vec<String>> {
    let group = printable(id);
    let told = describe(cluster, &[Of::Group(id)])?.pop().and_then(|(_, told)| told.ok());
    let settings = told.with_context(|| {
        format!(
            "can't read the settings of share group {group}: get DESCRIBE_CONFIGS on the group, or \
             name the topic of its letters with --letters"
        )
    })?;
    let named = value_of(&settings, "errors.deadletterqueue.topic.name");
    let named = named.filter(|name| !name.is_empty());
    let made = value_of(&settings, TOPICS);
    ensure!(
        named.or(made).is_some(),
        "share group {group} has no topic for dead letters: name one with --letters"
    );
    let made = made.unwrap_or_default().split(',').filter(|name| !name.is_empty());
    let topics = Vec::from_iter(made.filter(|name| Some(*name) != named).chain(named));
    ensure!(
        !topics.contains(&AND_MORE),
        "share group {group} has too many topics for dead letters: name each with --letters"
    );
    if topics.is_empty() {
        check_none_dead(cluster, id)?;
    }
    Ok(topics.into_iter().map(str::to_owned).collect())
}

/// Checks that a group without topics for dead letters exists, and has given up no job.
fn check_none_dead(cluster: &mut Cluster, id: &str) -> Result<()> {
    let group = printable(id);
    ensure!(
        share_group(cluster, id)?.is_some(),
        "there is no share group {group}: 'hutong group list' names the groups"
    );
    let states = queues(cluster, id)?.into_values().filter_map(|queue| queue.state);
    let dead: i64 = states.map(|state| state.dead).sum();
    ensure!(
        dead == 0,
        "share group {group} has given up {}, but has no topic with their letters any more: if \
         they are in another one, name it with --letters",
        plural(dead as usize, "job")
    );
    Ok(())
}
