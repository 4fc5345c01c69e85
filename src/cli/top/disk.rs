//! The disk section of `hutong top`: how much each kind of work uses a node's disk, and which of
//! its limits the disk has reached.

use serde::Serialize;

use crate::output::table;
use crate::top::snapshot::Snapshot;
use crate::top::view::{bytes_per_second, per_second};
use hutong_node::metrics::families::{self, Family};
use hutong_protocol::model::text::printable;

/// The use of a node's disk during one interval. The field names are those of `hutong top --json`.
#[derive(Serialize)]
pub struct DiskRates {
    users: Vec<UserRates>,
    /// The limit that the disk has reached, `bytes` or `operations`, if it was at a limit for at
    /// least half of the interval.
    limit: Option<&'static str>,
}

#[derive(Serialize)]
struct UserRates {
    user: String,
    byte_rate: f64,
    operation_rate: f64,
}

impl DiskRates {
    /// Computes the disk's rates. `rate` returns how much the counter with a given label grew per
    /// second.
    pub fn new(now: &Snapshot, rate: impl Fn(&Family, (&str, &str)) -> f64) -> DiskRates {
        let of_user = |user: String| UserRates {
            byte_rate: rate(families::DISK_BYTES, ("user", &user)),
            operation_rate: rate(families::DISK_OPERATIONS, ("user", &user)),
            user,
        };
        let [bytes, operations] =
            ["bytes", "operations"].map(|limit| rate(families::DISK_LIMITED, ("limit", limit)));
        let limit = if operations > bytes { "operations" } else { "bytes" };
        DiskRates {
            users: now.values(families::DISK_BYTES, "user", &[]).into_iter().map(of_user).collect(),
            limit: (bytes + operations >= 0.5).then_some(limit),
        }
    }

    /// A table with a row for each kind of work that used the disk. `None` if the disk was idle.
    pub fn text(&self) -> Option<String> {
        let mut busy = self.users.iter().filter(|rates| rates.byte_rate > 0.0).peekable();
        busy.peek()?;
        let rows = busy.map(|rates| {
            [
                printable(&rates.user),
                bytes_per_second(rates.byte_rate),
                per_second(rates.operation_rate),
            ]
        });
        let limit = self.limit.map(|limit| format!("the disk is at its limit of {limit}\n"));
        Some(table(0, &["DISK USER", "BYTES", "OPERATIONS/S"], rows) + &limit.unwrap_or_default())
    }
}
