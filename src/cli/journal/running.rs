//! Compares two running nodes by what each says about its journals.

use anyhow::Result;
use serde_json::{Value, json};

use super::super::FoundBad;
use super::against::{Against, Compared, SCOPE, check_kept, connect};
use crate::output::print_as;
use hutong_client::login::Login;
use hutong_core::shard::peers::wire::repair::JournalPlace;
use hutong_node::net::journal_client::JournalClient;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::position::Position;

/// The result of comparing one Raft group's journal on two running nodes.
struct Walked {
    group: RaftGroupId,
    /// The position where the first node has no valid entry.
    damaged: Option<Position>,
    compared: Compared,
}

/// Compares all groups that both nodes have, and prints the results.
///
/// # Errors
/// A message, if a node can't be asked or the nodes have no group in common. [`FoundBad`], if their
/// journals differ.
pub fn compare(node: &str, against: &str, login: &Login, json: bool) -> Result<()> {
    let mut here = connect(node, "", login)?;
    let mut there = connect(against, &here.hello().cluster_id, login)?;
    there.check_shape(here.hello().segment_bytes)?;
    let mut walked = Vec::new();
    // Groups may have been added since the cluster was formed.
    let groups = here.layout()?.map_or(here.hello().groups, |layout| layout.groups.len() as u32);
    for group in (0..groups).map(RaftGroupId) {
        walked.extend(walk(&mut here, &mut there, group)?);
    }
    check_kept(&there, walked.iter().map(|group| &group.compared))?;
    let is_ok = walked.iter().all(|group| group.damaged.is_none() && group.compared.is_equal());
    let groups: Value = walked.iter().map(Walked::to_json).collect();
    let text = || walked.iter().map(Walked::to_text).collect::<String>() + SCOPE;
    print_as(json, || json!({ "node": node, "ok": is_ok, "groups": groups }), text)?;
    if is_ok { Ok(()) } else { Err(FoundBad.into()) }
}

/// Compares one group. `None` if the first node has no replica of it.
fn walk(
    here: &mut JournalClient,
    there: &mut JournalClient,
    group: RaftGroupId,
) -> Result<Option<Walked>> {
    let mut place = JournalPlace { group, at: Position(0), previous_crc: None };
    // The first node tells only of committed entries.
    let mut against = Against::new(there, group, Position(u64::MAX));
    // Under load the journal may grow faster than it is compared.
    let mut until = None;
    while let Some(sums) = here.sums(place)? {
        if place.at < sums.start {
            against.skip();
        }
        let until = *until.get_or_insert(sums.end);
        let ends = sums.entries.iter().skip(1).map(|entry| entry.position).chain([sums.next]);
        for (entry, end) in sums.entries.iter().zip(ends) {
            against.entry(*entry, end)?;
        }
        let last = sums.entries.last().map(|entry| entry.crc);
        let is_at_end = sums.next >= until || last.is_none() && sums.next >= sums.start;
        if is_at_end || against.is_done {
            let damaged = sums.is_damaged.then_some(sums.next);
            return Ok(Some(Walked { group, damaged, compared: against.compared }));
        }
        place = JournalPlace { at: sums.next, previous_crc: last, ..place };
    }
    Ok(None)
}

impl Walked {
    fn to_text(&self) -> String {
        let bad = self.damaged.map_or("  ok\n".to_owned(), |position| {
            format!(
                "  BAD: no whole entry lies behind position {position}; the node fetches it from \
                 the others, if they have it: look again\n"
            )
        });
        format!("Raft group {}:\n{bad}{}", self.group, self.compared.to_text())
    }

    fn to_json(&self) -> Value {
        json!({
            "group": self.group.0,
            "bad": self.damaged.map(|position| json!({ "position": position.0 })),
            "against": self.compared.to_json(),
        })
    }
}
