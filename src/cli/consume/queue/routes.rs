//! The worker's thread that finds the leaders of the topic's partitions, and notices when the topic
//! is deleted. A worker reads all partitions, whatever the group assigns to it, so that no record
//! waits while a worker has a free slot.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;

use super::board::{Board, BoardState};
use hutong_client::cluster::Cluster;
use hutong_client::connection::code_of;
use hutong_client::records::leaders::{Leaders, REFRESH};
use hutong_client::records::retry::TICK;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::ids::TopicId;

/// How often the worker asks for the partitions' leaders while a leader fails or doesn't answer.
const SEARCH_INTERVAL: Duration = Duration::from_millis(200);
/// While the worker has jobs, it waits at most this long for a broker to say who leads the
/// partitions. A new leader waits only some seconds before it gives the records of running jobs to
/// other workers, so the worker must find that leader quickly.
const SILENCE: Duration = Duration::from_millis(1500);

/// Keeps the worker's list of brokers and their partitions up to date until the worker ends. Calls
/// `start` with the id of each new broker.
pub fn follow(board: &Board, mut cluster: Cluster, topic: &str, start: impl Fn(i32)) {
    let mut last_leaders = BTreeMap::new();
    let mut asked = None::<Instant>;
    let mut started = BTreeSet::new();
    while !board.lock().is_over {
        if asked.is_none_or(|at| at.elapsed() >= interval(&board.lock())) {
            let timeout = if board.lock().jobs.is_empty() { Duration::MAX } else { SILENCE };
            let leaders = cluster.hurried(timeout, |cluster| look_up(board, cluster, topic));
            let brokers = board.change(|state| {
                let found =
                    leaders.and_then(|leaders| route(state, &cluster, &leaders, &mut last_leaders));
                state.lacks_leader = found.map_err(|error| state.note(error)).is_err();
                Vec::from_iter(state.brokers.keys().copied())
            });
            brokers.into_iter().filter(|id| started.insert(*id)).for_each(&start);
            asked = Some(Instant::now());
        }
        thread::sleep(TICK);
    }
}

/// Asks for the partitions' leaders, and ends the jobs of a deleted topic. A broker that starts or
/// lags may not know a topic that exists. So the topic is only taken as deleted if a leader fails,
/// and an up-to-date broker lacks the topic too.
fn look_up(board: &Board, cluster: &mut Cluster, topic: &str) -> Result<Leaders> {
    let state = board.lock();
    let has_failing_leader = state.leaders().any(|broker| broker.is_failing);
    let own = if has_failing_leader { state.topic } else { None };
    drop(state);
    let leaders = Leaders::ask(cluster, topic, false);
    if let Ok(Leaders { id: Some(id), .. }) = &leaders {
        board.lock().note_existence(*id);
    }
    let Some(own) = own.filter(|own| lacks(&leaders, *own)) else { return leaders };
    cluster.turn_to_up_to_date()?;
    let leaders = Leaders::ask(cluster, topic, false);
    if lacks(&leaders, own) {
        board.change(|state| state.note_deletion(own));
    }
    leaders
}

/// Whether a metadata answer says that the topic's name now belongs to another topic id, or to no
/// topic.
fn lacks(answer: &Result<Leaders>, own: TopicId) -> bool {
    match answer {
        Ok(leaders) => leaders.id.is_some_and(|id| id != own),
        Err(error) => code_of(error) == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
    }
}

fn interval(state: &BoardState) -> Duration {
    let is_silent = state.jobs.values().any(|job| job.renewed.elapsed() >= SILENCE);
    if is_silent || state.is_failing() { SEARCH_INTERVAL } else { REFRESH }
}

/// Assigns each partition to the broker that leads it. A partition without a leader stays with its
/// last leader, which may still have its record locks.
fn route(
    state: &mut BoardState,
    cluster: &Cluster,
    leaders: &Leaders,
    last_leaders: &mut BTreeMap<i32, i32>,
) -> Result<()> {
    let mut outcome = Ok(());
    state.brokers.values_mut().for_each(|broker| broker.partitions.clear());
    for partition in 0..leaders.count() {
        outcome =
            outcome.and(leaders.of(partition).map(|id| _ = last_leaders.insert(partition, id)));
        if let Some(id) = last_leaders.get(&partition) {
            state.brokers.entry(*id).or_default().partitions.push(partition);
        }
    }
    for (id, broker) in state.brokers.iter_mut().filter(|(_, broker)| !broker.partitions.is_empty())
    {
        outcome =
            outcome.and(cluster.dialer(*id).map(|dialer| broker.dialer = Some(Arc::new(dialer))));
    }
    outcome
}
