//! Compares two copies of a journal, entry by entry.
//!
//! An entry's checksum covers that of the entry before it. So if the checksums of two entries are
//! equal, the journals are equal up to there. The other node runs, and tells only of entries that
//! are committed and on its disk.

use std::collections::VecDeque;

use anyhow::{Result, bail};
use serde_json::{Value, json};

use hutong_client::command_line::UsageError;
use hutong_client::connection::Endpoint;
use hutong_client::login::Login;
use hutong_core::shard::peers::wire::repair::{EntrySum, JournalPlace};
use hutong_node::net::journal_client::JournalClient;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::position::Position;

/// The last lines that a comparison of two nodes prints. Without them, "equal" would seem to cover
/// all stored records.
pub const SCOPE: &str = "Only journal entries were compared. Settled records were not: each node \
                         settles and compacts by itself.\n\
                         'hutong journal verify DIR' checks those of a stopped node.\n";

/// Connects to the node at an address that the user has typed. The node must belong to the cluster
/// with this id, unless the id is empty.
///
/// # Errors
/// A message that names the address.
pub fn connect(address: &str, cluster_id: &str, login: &Login) -> Result<JournalClient> {
    let parts = address.rsplit_once(':');
    let parsed = parts.and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let Some((host, port)) = parsed else {
        let what = "is not the address of a node; write it as HOST:PORT";
        return Err(UsageError(format!("{address:?} {what}")).into());
    };
    JournalClient::connect_by(&login.dialer(), host, port, cluster_id)
        .map_err(|error| login.explain(&Endpoint { host: host.to_owned(), port }, error))
}

/// Checks that at least one group was compared.
///
/// # Errors
/// A message, if the other node has no replica of any group.
pub fn check_kept<'a>(
    remote: &JournalClient,
    mut all: impl Iterator<Item = &'a Compared>,
) -> Result<()> {
    if !all.any(Compared::is_kept) {
        let address = remote.address();
        let node = remote.hello().node;
        bail!(
            "{address} is node {node} and has a replica of none of these Raft groups: compare with \
             another node"
        );
    }
    Ok(())
}

/// Compares one group's journal with that of another node.
pub struct Against<'a> {
    remote: &'a mut JournalClient,
    group: RaftGroupId,
    /// All entries of the local journal before this position are known to be committed.
    committed: Position,
    /// Where the next request goes on reading the journal of the node that `--against` names.
    /// `None` before the first request.
    place: Option<JournalPlace>,
    theirs: VecDeque<EntrySum>,
    /// Where the other node's journal began at its last answer.
    their_start: Position,
    /// Whether the other node has no more entries to tell of.
    at_end: bool,
    /// Whether the other node's next entry is damaged.
    damaged_there: bool,
    /// The result so far of comparing a local journal's entries with those of the node that
    /// `--against` names.
    pub compared: Compared,
    /// Whether the result is certain, so that more entries would change nothing.
    pub is_done: bool,
}

/// The result of a comparison.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Compared {
    against: String,
    /// How many entries are equal on both sides.
    entries: u64,
    from: Option<Position>,
    /// The journals are equal up to here, as far as both have the entries.
    equal_to: Position,
    agreement: Agreement,
}

/// Whether two copies of a journal agree, or else how they differ.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum Agreement {
    #[default]
    Equal,
    /// The other node has no replica of the group.
    NotKept,
    DamagedThere,
    Differs {
        here: EntrySum,
        there: EntrySum,
    },
    /// The local entries were never committed, and the node that `--against` names has different
    /// ones in their place.
    Replaced {
        here: EntrySum,
        there: EntrySum,
    },
}

impl<'a> Against<'a> {
    /// Starts a comparison. All entries before `committed` are committed on this side for sure.
    pub fn new(remote: &'a mut JournalClient, group: RaftGroupId, committed: Position) -> Self {
        let compared = Compared { against: remote.address().to_owned(), ..Compared::default() };
        Against {
            remote,
            group,
            committed,
            place: None,
            theirs: VecDeque::new(),
            their_start: Position(0),
            at_end: false,
            damaged_there: false,
            compared,
            is_done: false,
        }
    }

    /// Compares the next entry of this side.
    ///
    /// # Errors
    /// A message, if the other node can't be asked.
    pub fn entry(&mut self, here: EntrySum, end: Position) -> Result<()> {
        if self.is_done || !self.ask(here.position)? {
            return Ok(());
        }
        let Some(there) = self.theirs.front().copied() else {
            // Either the other node has no more entries to tell of, or its next one is damaged.
            self.end(if self.at_end { Agreement::Equal } else { Agreement::DamagedThere });
            return Ok(());
        };
        let may_be_gone = self.compared.from.is_none() || here.position < self.their_start;
        if here.position < there.position && may_be_gone {
            // The other node has already deleted this entry.
            return Ok(());
        }
        if here == there {
            self.theirs.pop_front();
            self.compared.entries += 1;
            self.compared.from.get_or_insert(here.position);
            self.compared.equal_to = end;
        } else if here.position >= self.committed && here.term < there.term {
            self.end(Agreement::Replaced { here, there });
        } else {
            self.end(Agreement::Differs { here, there });
        }
        Ok(())
    }

    /// Notes that this side has deleted its next entries meanwhile, so that later ones follow.
    pub fn skip(&mut self) {
        self.place = None;
        self.at_end = false;
        self.damaged_there = false;
        self.theirs.clear();
    }

    fn end(&mut self, agreement: Agreement) {
        self.compared.agreement = agreement;
        self.is_done = true;
    }

    /// Fetches the other node's next entries if none are left, and if there are more. Returns
    /// whether the node has a replica of the group.
    fn ask(&mut self, first: Position) -> Result<bool> {
        let begin = JournalPlace { group: self.group, at: first, previous_crc: None };
        while self.theirs.is_empty() && !self.at_end && !self.damaged_there {
            let place = *self.place.get_or_insert(begin);
            let Some(sums) = self.remote.sums(place)? else {
                self.end(Agreement::NotKept);
                return Ok(false);
            };
            self.damaged_there = sums.is_damaged;
            // An answer is also empty if its entries were deleted while they were read.
            self.at_end = sums.entries.is_empty() && !sums.is_damaged && sums.next >= sums.start;
            self.their_start = sums.start;
            let last = sums.entries.last().map(|entry| entry.crc);
            let previous_crc = last.or(place.previous_crc);
            self.place = Some(JournalPlace { at: sums.next, previous_crc, ..place });
            self.theirs.extend(sums.entries);
        }
        Ok(true)
    }
}

impl Compared {
    /// Whether the journals are equal as far as both have the entries.
    pub fn is_equal(&self) -> bool {
        matches!(self.agreement, Agreement::Equal | Agreement::Replaced { .. } | Agreement::NotKept)
    }

    /// Whether the other node has a replica of the group.
    pub fn is_kept(&self) -> bool {
        self.agreement != Agreement::NotKept
    }

    /// The result of comparing two nodes' copies of a journal, as a line of text.
    pub fn to_text(&self) -> String {
        let Compared { against, entries, equal_to, .. } = self;
        let same = match self.from {
            Some(from) => format!("entries {entries} are equal, positions {from} to {equal_to}"),
            None => "there is no entry that both have".to_owned(),
        };
        let told = match &self.agreement {
            Agreement::Equal => same,
            Agreement::NotKept => "has no replica of this Raft group".to_owned(),
            Agreement::DamagedThere => {
                format!("BAD: it has no whole entry behind position {equal_to}; {same}")
            }
            Agreement::Differs { here, there } => format!(
                "DIFFERS from position {} on: here {}, there {}; {same}",
                here.position.min(there.position),
                sum_to_text(here),
                sum_to_text(there),
            ),
            Agreement::Replaced { here, there } => format!(
                "{same}; what lies here from position {} on was never committed ({}, there {}), \
                 and is cut off when this node starts",
                here.position,
                sum_to_text(here),
                sum_to_text(there),
            ),
        };
        format!("  against {against}: {told}\n")
    }

    /// The result of comparing two nodes' copies of a journal, as JSON.
    pub fn to_json(&self) -> Value {
        let (verdict, differs_at) = match &self.agreement {
            Agreement::Equal => ("equal", None),
            Agreement::NotKept => ("not kept", None),
            Agreement::DamagedThere => ("damaged there", Some(self.equal_to)),
            Agreement::Differs { here, there } => {
                ("differs", Some(here.position.min(there.position)))
            }
            Agreement::Replaced { here, .. } => ("replaced", Some(here.position)),
        };
        json!({
            "against": self.against,
            "compared": "journal entries",
            "verdict": verdict,
            "entries": self.entries,
            "from": self.from.map(|position| position.0),
            "equal_to": self.equal_to.0,
            "differs_at": differs_at.map(|position| position.0),
        })
    }
}

fn sum_to_text(sum: &EntrySum) -> String {
    format!("checksum {:08x} of term {} at {}", sum.crc, sum.term, sum.position)
}
