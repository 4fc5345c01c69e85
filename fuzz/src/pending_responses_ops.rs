//! Lists of operations on the ring of pending responses, against a plain list.

use hutong_core::shard::log::pending_responses::{JournalPositions, PendingResponses};
use hutong_protocol::model::ack_level::AckLevel;
use hutong_protocol::model::position::Position;
use hutong_protocol::model::time::Time;

use crate::Numbers;

/// The same by a plain list.
#[derive(Default)]
struct Model(Vec<Waiting>);

struct Waiting {
    ack_level: AckLevel,
    end: Position,
    deadline: Time,
    number: u32,
}

impl Model {
    fn take(&mut self, pick: impl Fn(&Waiting) -> bool) -> Vec<u32> {
        self.0.extract_if(.., |waiting| pick(waiting)).map(|waiting| waiting.number).collect()
    }
}

/// Carries out the operations that `data` spells, and compares what comes out after each.
pub fn pending_responses_ops(data: &[u8]) {
    let mut numbers = Numbers(data);
    let mut pending = PendingResponses::default();
    let mut model = Model::default();
    let mut end = Position(0);
    let mut now = Time(0);
    let mut number = 0;
    let mut progress = JournalPositions::default();
    while !numbers.is_empty() {
        let mut got = Vec::new();
        let mut expected = match numbers.byte() % 8 {
            0..4 => {
                let ack_level = AckLevel::WITH_RESPONSE[usize::from(numbers.byte() % 4)];
                let grow = u64::from(numbers.byte() % 3);
                let spread = numbers.byte();
                for n in 0..u64::from(numbers.byte()) * 3 {
                    end.0 += grow;
                    let deadline = Time(now.0 + 1 + u64::from(spread) * (n % 7) % 50);
                    pending.push(ack_level, end, deadline, number);
                    model.0.push(Waiting { ack_level, end, deadline, number });
                    number += 1;
                }
                Vec::new()
            }
            4 | 5 => {
                let mut grow = || u64::from(numbers.byte()) * 4;
                progress.append.0 += grow();
                progress.flush.0 += grow();
                progress.received.0 += grow();
                progress.commit.0 += grow();
                pending.release(&progress, |response| got.push(response));
                model.take(|waiting| waiting.end <= progress.of(waiting.ack_level))
            }
            6 => {
                now.0 += u64::from(numbers.byte() % 40);
                pending.expire(now, |response| got.push(response));
                model.take(|waiting| waiting.deadline <= now)
            }
            _ if numbers.byte() > 200 => {
                pending.fail_all(|response| got.push(response));
                model.take(|_| true)
            }
            _ => Vec::new(),
        };
        got.sort_unstable();
        expected.sort_unstable();
        assert_eq!(got, expected);
        compare(&pending, &model);
    }
}

fn compare(pending: &PendingResponses<u32>, model: &Model) {
    assert_eq!(pending.len(), model.0.len());
    assert_eq!(pending.is_empty(), model.0.is_empty());
    for ack_level in AckLevel::WITH_RESPONSE {
        let waiting = model.0.iter().filter(|waiting| waiting.ack_level == ack_level).count();
        assert_eq!(pending.waiting(ack_level), waiting);
    }
    if let Some(earliest) = model.0.iter().map(|waiting| waiting.deadline).min() {
        assert!(pending.next_deadline().is_some_and(|next| next <= earliest), "never late");
    }
}
