//! The users of a node's disk in a report, and the limit that the disk has reached.

use serde::Serialize;

use crate::cli::output::table;
use crate::cli::top::page::Page;
use crate::cli::top::view::{bytes_per_second, per_second};
use hutong_node::metrics::families::{self, Family};
use hutong_protocol::model::text::printable;

/// The disk, with the names that scripts see.
#[derive(Serialize)]
pub struct DiskRates {
    users: Vec<UserRates>,
    /// The limit at which the disk was, if it was at one for half of the time.
    limit: Option<&'static str>,
}

#[derive(Serialize)]
struct UserRates {
    user: String,
    byte_rate: f64,
    operation_rate: f64,
}

impl DiskRates {
    /// `rate` tells how much the counter with a label grew per second.
    pub fn new(now: &Page, rate: impl Fn(&Family, (&str, &str)) -> f64) -> DiskRates {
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

    /// A row for each user that was busy. `None` if none was.
    pub fn text(&self) -> Option<String> {
        let mut busy = self.users.iter().filter(|it| it.byte_rate > 0.0).peekable();
        busy.peek()?;
        let rows = busy.map(|it| {
            [printable(&it.user), bytes_per_second(it.byte_rate), per_second(it.operation_rate)]
        });
        let limit = self.limit.map(|limit| format!("the disk is at its limit of {limit}\n"));
        Some(table(0, &["DISK USER", "BYTES", "OPERATIONS/S"], rows) + &limit.unwrap_or_default())
    }
}
