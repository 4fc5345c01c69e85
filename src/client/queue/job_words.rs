//! Says what has happened to a job, and what happens next. Commands and the web UI use these words.

use hutong_protocol::kafka::job_fields::{JobFate, JobList, JobRange, JobState};

/// The state of a job in one word, as in the counts of a queue.
pub fn state_name(range: &JobRange) -> &'static str {
    match range.state {
        JobState::Ready => "ready",
        JobState::Locked { .. } => "locked",
        JobState::Delayed { .. } | JobState::BehindKey { .. } => "waiting",
        JobState::Dying { .. } => "dying",
        JobState::Unlisted { floor: Some(_), .. } => "waiting",
        JobState::Unlisted { floor: None, .. } => "new",
    }
}

/// When a job that waits for a time is delivered next, in milliseconds since 1970.
pub fn next_try(range: &JobRange) -> Option<i64> {
    if let JobState::Delayed { due } = range.state { Some(due) } else { None }
}

/// A sentence about a job, or about a range of unlisted offsets. `list` has the queue's rules.
pub(super) fn in_words(range: &JobRange, list: &JobList) -> String {
    let first = range.offsets.start;
    let last = range.offsets.end - 1;
    // A change of leaders during the last delivery adds one.
    let deliveries = u32::from(range.deliveries);
    let max = list.deliveries_max;
    let failed = format!("has failed {deliveries} of {} times", max.max(deliveries));
    let left = |until: i64| time_in_words(until.saturating_sub(list.now));
    let when = match range.state {
        JobState::Unlisted { floor, .. } => {
            let subject = match first == last {
                true => format!("offset {first} is"),
                false => format!("the jobs from offset {first} to {last} are"),
            };
            return format!("{subject} {}", floor.map_or("not delivered yet", |_| "delayed"));
        }
        JobState::Locked { until } => {
            return format!(
                "offset {first} is with a worker, in delivery {deliveries} of {}, and stays locked \
                 for {}",
                max.max(deliveries),
                left(until)
            );
        }
        JobState::Dying { is_rejected } => {
            let why = if is_rejected { "was rejected" } else { &failed };
            let place = match &list.fate {
                JobFate::Letter(Some(topic)) => format!(" to {topic}"),
                _ => String::new(),
            };
            return format!("offset {first} {why}, and waits until its letter is written{place}");
        }
        JobState::BehindKey { first: earlier } => format!("after offset {earlier} with its key"),
        JobState::Delayed { due } if list.is_paused => {
            format!("when the pause ends, in {} at the earliest", left(due))
        }
        JobState::Delayed { due } => format!("in {}", left(due)),
        JobState::Ready if list.is_paused => "when the pause ends".to_owned(),
        JobState::Ready => "as soon as a worker is free".to_owned(),
    };
    if deliveries == 0 {
        return format!("offset {first} is delivered {when}");
    }
    let fate = match &list.fate {
        JobFate::Letter(Some(topic)) => format!("goes to {topic}"),
        JobFate::Letter(None) => "gets a dead letter".to_owned(),
        JobFate::Stays => "stays in its topic".to_owned(),
    };
    let unless = if deliveries + 1 >= max { "if that fails" } else { "if it keeps failing" };
    format!("offset {first} {failed}, is tried again {when}, and then {fate} {unless}")
}

/// A time in the largest unit of which it has two. Seconds are rounded up.
fn time_in_words(millis: i64) -> String {
    let seconds = (millis.max(0) as u64).div_ceil(1000);
    let units = [(86_400, "days"), (3_600, "h"), (60, "min")];
    let (step, unit) = units.into_iter().find(|(step, _)| seconds >= 2 * step).unwrap_or((1, "s"));
    format!("{} {unit}", (seconds + step / 2) / step)
}
