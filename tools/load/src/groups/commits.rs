//! The `hutong-load commits` command. Each request commits one offset of one group, and the
//! response comes when that is durable.

use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use clap::Args;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{GroupId, OffsetCommitRequest, OffsetCommitResponse, TopicName};

use super::{Cpu, TOPIC, connect, groups, hear};
use crate::args::Bootstrap;
use crate::net::frames::{CORRELATION_AT, answer, frame};
use crate::net::links::Links;
use hutong_client::connection::check;
use hutong_client::login::LoginArgs;
use hutong_protocol::kafka::text;
use hutong_protocol::model::units::duration;

/// The version of the requests. Old brokers know it, too.
const VERSION: i16 = 8;
/// A mark in place of the offset, by which its position in the request is found.
const MARK: i64 = 0x0123_4567_89ab_cdef;

#[derive(Args, Debug)]
#[command(
    about = "Commit offsets of consumer groups as fast as they are answered",
    long_about = "Commit offsets of consumer groups as fast as they are answered: one offset in \
                  each request, so many requests under way on each connection.\n\n  \
                  hutong-load commits --connections 16 --window 256 --duration 10s"
)]
pub struct CommitsArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// Consumer groups that commit in turn
    #[arg(long, value_name = "N", default_value = "64")]
    groups: usize,
    /// Connections to each coordinator
    #[arg(long, value_name = "N", default_value = "16")]
    connections: usize,
    /// Requests under way on each connection
    #[arg(long, value_name = "N", default_value = "64")]
    window: usize,
    /// How long
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = duration)]
    duration: Duration,
    /// The broker's process id, to tell what it uses of a core
    #[arg(long, value_name = "PID")]
    pid: Option<u32>,
    #[command(flatten)]
    login: LoginArgs,
}

/// A group's request, and where its offset is.
struct Template {
    frame: Vec<u8>,
    offset_at: usize,
}

/// Sends commits until the time is over, and prints how many there were per second.
pub fn commits(args: &CommitsArgs) -> anyhow::Result<()> {
    if args.groups == 0 || args.connections == 0 || args.window == 0 {
        bail!("--groups, --connections and --window must be 1 at least");
    }
    let login = args.login.login()?;
    let mut links = Links::new(login.clone())?;
    // For each connection, its coordinator's groups and whose turn it is.
    let mut turns: Vec<(Vec<Template>, usize)> = Vec::new();
    for (coordinator, ids) in groups(&args.bootstrap, &login, "load-commits", args.groups)? {
        for _ in 0..args.connections {
            connect(&mut links, &coordinator)?;
            turns.push((ids.iter().map(|id| template(id)).collect::<anyhow::Result<_>>()?, 0));
        }
    }
    let mut offset = 0i64;
    let mut answered = 0u64;
    let mut expected = Vec::new();
    let mut due = vec![args.window; turns.len()];
    let cpu = Cpu::begin(args.pid)?;
    let began = Instant::now();
    let mut under_way = 0;
    loop {
        let over = began.elapsed() >= args.duration;
        for (link, due) in due.iter_mut().enumerate().filter(|(_, due)| **due > 0 && !over) {
            let (templates, turn) = &mut turns[link];
            let connection = links.up(link).context("the broker broke off")?;
            for _ in 0..std::mem::take(due) {
                offset += 1;
                *turn = (*turn + 1) % templates.len();
                let template = &mut templates[*turn];
                let at = template.offset_at;
                template.frame[at..at + 8].copy_from_slice(&offset.to_be_bytes());
                connection.put(&template.frame);
                under_way += 1;
            }
            links.flush(link);
        }
        if under_way == 0 {
            break;
        }
        hear(&mut links, Duration::from_secs(10), |link, frame| {
            // All responses are equal except for their correlation ids.
            let said = &frame[CORRELATION_AT - 4..];
            if expected != said {
                check_commit(frame)?;
                expected = said.to_vec();
            }
            answered += 1;
            under_way -= 1;
            due[link] += 1;
            Ok(())
        })?;
    }
    let took = began.elapsed();
    let rate = answered as f64 / took.as_secs_f64();
    print!(
        "{answered} commits in {:.1} s: {rate:.0} a second, each durable when it was answered\n{}",
        took.as_secs_f64(),
        cpu.end(took)?
    );
    Ok(())
}

fn check_commit(frame: &[u8]) -> anyhow::Result<()> {
    let response: OffsetCommitResponse = answer::<OffsetCommitRequest>(VERSION, frame)?;
    let mut codes = response.topics.iter().flat_map(|t| &t.partitions).map(|p| p.error_code);
    let code = codes.next().context("an answer without a partition")?;
    check(code, None).context("a commit was refused")
}

fn template(group: &str) -> anyhow::Result<Template> {
    let partition = OffsetCommitRequestPartition::default()
        .with_committed_offset(MARK)
        .with_committed_leader_epoch(-1);
    let topic = OffsetCommitRequestTopic::default()
        .with_name(TopicName(text(TOPIC)))
        .with_partitions(vec![partition]);
    let request = OffsetCommitRequest::default()
        .with_group_id(GroupId(text(group)))
        .with_generation_id_or_member_epoch(-1)
        .with_topics(vec![topic]);
    let frame = frame(VERSION, 1, &request)?;
    let mark = MARK.to_be_bytes();
    let offset_at =
        frame.windows(8).position(|bytes| bytes == mark).context("the mark is there")?;
    Ok(Template { frame, offset_at })
}
