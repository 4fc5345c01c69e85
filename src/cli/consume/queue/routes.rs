//! The thread that finds the leaders. A worker reads all partitions, whatever it is assigned, so
//! that no job waits beside a free place. The thread also finds out that the topic is deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;

use super::board::{Board, State};
use hutong_client::cluster::Cluster;
use hutong_client::connection::code_of;
use hutong_client::records::leaders::{Leaders, REFRESH};
use hutong_client::records::retry::TICK;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::ids::TopicId;

/// How often the leaders are asked for while one fails or is silent.
const SEARCH_INTERVAL: Duration = Duration::from_millis(200);
/// A new leader only holds running jobs back for some seconds. So while there are any, a broker
/// that is silent for this long isn't waited for.
const SILENCE: Duration = Duration::from_millis(1500);

/// Keeps the board's brokers up to date until the worker ends. Calls `start` for each new one.
pub fn follow(board: &Board, mut cluster: Cluster, topic: &str, start: impl Fn(i32)) {
    let (mut known, mut asked) = (BTreeMap::new(), None::<Instant>);
    let mut started = BTreeSet::new();
    while !board.lock().is_over {
        if asked.is_none_or(|at| at.elapsed() >= interval(&board.lock())) {
            let timeout = if board.lock().jobs.is_empty() { Duration::MAX } else { SILENCE };
            let leaders = cluster.hurried(timeout, |cluster| look_up(board, cluster, topic));
            let brokers = board.change(|state| {
                let found = leaders.and_then(|it| route(state, &cluster, &it, &mut known));
                state.lacks_leader = found.map_err(|error| state.note(error)).is_err();
                Vec::from_iter(state.brokers.keys().copied())
            });
            brokers.into_iter().filter(|id| started.insert(*id)).for_each(&start);
            asked = Some(Instant::now());
        }
        thread::sleep(TICK);
    }
}

/// Asks for the leaders, and ends the jobs of a topic that is deleted. A broker that starts or lags
/// may lack a topic that exists. So a leader must fail, and a broker that is up to date must agree.
fn look_up(board: &Board, cluster: &mut Cluster, topic: &str) -> Result<Leaders> {
    let state = board.lock();
    let own = state.topic.filter(|_| state.leaders().any(|broker| broker.is_failing));
    drop(state);
    let leaders = Leaders::ask(cluster, topic, false);
    let Some(own) = own.filter(|own| lacks(&leaders, *own)) else { return leaders };
    cluster.turn_to_up_to_date()?;
    let leaders = Leaders::ask(cluster, topic, false);
    if lacks(&leaders, own) {
        board.change(|state| state.note_deletion(own));
    }
    leaders
}

/// Whether an answer says that the name belongs to another topic, or to none.
fn lacks(answer: &Result<Leaders>, own: TopicId) -> bool {
    match answer {
        Ok(leaders) => leaders.id.is_some_and(|id| id != own),
        Err(error) => code_of(error) == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
    }
}

fn interval(state: &State) -> Duration {
    let is_silent = state.jobs.values().any(|job| job.renewed.elapsed() >= SILENCE);
    if is_silent || state.is_failing() { SEARCH_INTERVAL } else { REFRESH }
}

/// A partition without a leader stays with its last one, which may still have its locks.
fn route(
    state: &mut State,
    cluster: &Cluster,
    leaders: &Leaders,
    known: &mut BTreeMap<i32, i32>,
) -> Result<()> {
    let mut outcome = Ok(());
    state.brokers.values_mut().for_each(|broker| broker.partitions.clear());
    for partition in 0..leaders.count() {
        outcome = outcome.and(leaders.of(partition).map(|id| _ = known.insert(partition, id)));
        if let Some(id) = known.get(&partition) {
            state.brokers.entry(*id).or_default().partitions.push(partition);
        }
    }
    for (id, broker) in state.brokers.iter_mut().filter(|it| !it.1.partitions.is_empty()) {
        outcome = outcome.and(cluster.dialer(*id).map(|it| broker.dialer = Some(Arc::new(it))));
    }
    outcome
}
