//! The `hutong journal verify` command: checks every entry, block, batch and checksum.

use std::io::{self, ErrorKind};
use std::path::PathBuf;

use clap::Args;
use rustc_hash::FxHashMap;
use serde_json::{Value, json};

use super::super::FoundBad;
use super::against::{Against, Compared, SCOPE, check_kept, connect};
use super::blocks::Blocks;
use super::running;
use super::settled::Settled;
use super::stopped::Stopped;
use super::walk::{BadPlace, walk};
use super::watched::Watched;
use crate::output::{human_bytes, human_count, print_as};
use hutong_client::login::LoginArgs;
use hutong_core::coordinator::Record;
use hutong_core::journal::format::{Entry, Run, RunKind};
use hutong_core::journal::recovery::TornTail;
use hutong_core::journal::source::GroupFiles;
use hutong_core::metadata::Command;
use hutong_core::moves;
use hutong_core::packs;
use hutong_core::queues::QueueRecord;
use hutong_core::replica::Members;
use hutong_core::replica::vote::VoteFile;
use hutong_core::shard::log::arrival_times::Mark;
use hutong_core::shard::log::checkpoint::{self, Checkpoint};
use hutong_core::shard::peers::wire::repair::EntrySum;
use hutong_core::transactions;
use hutong_node::net::journal_client::JournalClient;
use hutong_protocol::kafka::record_batch;
use hutong_protocol::model::ids::{CATALOG_GROUP, PartitionKey, RaftGroupId, SegmentId};
use hutong_protocol::model::position::{LogIndex, Position, Term};

#[derive(Debug, Args)]
#[command(
    about = "Check everything in the journals of a stopped node, and compare nodes",
    long_about = "Check everything in the journals of a stopped node: from the oldest segment on, \
                  that each entry has the right checksum and follows the one before; of each \
                  record batch its crc and that its offsets follow; and votes and checkpoints. \
                  Of each dense file it checks all blocks, both directories and both footers, and \
                  it names the offsets that have left the journal and that no intact block has. \
                  Changes nothing. Exits with 1 if anything is bad, and names the first bad place \
                  of each Raft group.\n\n\
                  A torn tail, as a crash leaves it, is told and is not bad: the next start cuts \
                  it. Damage in the last entries is bad.\n\n\
                  With --against, each entry's checksum is also compared with that of another \
                  node, which runs, as far as both have it and it is committed there. Two running \
                  nodes are compared with --node and --against. Exits with 1 if they differ, and \
                  names the first entry that does. Each checksum includes all entries before it, \
                  also those that are settled. Dense files themselves aren't compared: each node \
                  makes its own.\n\n\
                  Examples:\n\n  \
                  hutong journal verify /var/lib/hutong\n  \
                  hutong journal verify /var/lib/hutong --against node2:9092\n  \
                  hutong journal verify --node node1:9092 --against node2:9092\n  \
                  hutong journal verify /var/lib/hutong --json | jq '.groups[].bad'"
)]
pub struct VerifyArgs {
    /// The data directory
    #[arg(value_name = "DIR", required_unless_present = "node")]
    directory: Option<PathBuf>,
    /// Compare with this node, which runs: the address of any of its shards
    #[arg(long, value_name = "HOST:PORT")]
    against: Option<String>,
    /// Instead of a data directory: compare this node, which runs
    #[arg(long, value_name = "HOST:PORT", conflicts_with = "directory", requires = "against")]
    node: Option<String>,
    /// Print JSON: one object, with an array of Raft groups
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    login: LoginArgs,
}

/// Checks all groups and prints the results. Fails if anything is bad.
pub fn run(args: &VerifyArgs) -> anyhow::Result<()> {
    verify(args).map_err(|error| {
        // The nodes' protocol can't refuse a request about journals, so a node closes the
        // connection of a user who lacks the right.
        let cause = error.root_cause().downcast_ref::<io::Error>().map(io::Error::kind);
        let was_closed =
            matches!(cause, Some(ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset));
        if was_closed && args.against.is_some() {
            anyhow::anyhow!(
                "{error}; if ACLs are on, the user needs CLUSTER_ACTION: 'hutong acl allow USER \
                 cluster-action --cluster'"
            )
        } else {
            error
        }
    })
}

fn verify(args: &VerifyArgs) -> anyhow::Result<()> {
    let Some(directory) = &args.directory else {
        let (node, against) = args.node.as_deref().zip(args.against.as_deref()).expect("clap");
        return running::compare(node, against, &args.login.login()?, args.json);
    };
    let stopped = Stopped::open(directory)?;
    let facts = stopped.dir.facts();
    let mut remote = match &args.against {
        Some(address) => Some(connect(address, &facts.cluster_id, &args.login.login()?)?),
        None => None,
    };
    if let Some(remote) = &remote {
        remote.check_shape(facts.segment_bytes)?;
    }
    let groups = stopped.dir.groups_here()?.into_iter().map(|group| stopped.dir.group_files(group));
    let groups = groups.collect::<anyhow::Result<Vec<_>>>()?;
    let mut checked = Vec::new();
    let source = &mut Watched::new(&stopped, &groups);
    for files in &groups {
        checked.push(check_group(&stopped, files, source, remote.as_mut())?);
    }
    let senseless = checked.iter().filter(|result| result.is_senseless).map(|result| result.group);
    let (states, catalog) = stopped.state(&senseless.collect::<Vec<_>>())?;
    // Dense files are checked last. That may take hours, in which the node of `--against` would
    // trim the journals that are to be compared.
    for (state, checked) in states.iter().zip(&mut checked) {
        let mut settled = Settled::open(state, &catalog, &mut stopped.source());
        checked.settled = Blocks::read(&mut settled, None, source);
        let group = checked.group;
        let loss =
            state.loss.map(|loss| BadPlace::of_group(group, format!("Raft group {group}: {loss}")));
        checked.bad = checked.bad.take().or(loss).or(checked.settled.bad.take());
    }
    if let Some(remote) = &remote {
        check_kept(remote, checked.iter().filter_map(|group| group.compared.as_ref()))?;
    }
    let is_ok = checked.iter().all(CheckedGroup::is_ok);
    let json = || {
        let groups: Value = checked.iter().map(CheckedGroup::to_json).collect();
        let directory = stopped.dir.path().display().to_string();
        json!({ "directory": directory, "ok": is_ok, "groups": groups })
    };
    let scope = if remote.is_some() { SCOPE } else { "" };
    print_as(args.json, json, || {
        checked.iter().map(CheckedGroup::to_text).collect::<String>() + scope
    })?;
    if is_ok { Ok(()) } else { Err(FoundBad.into()) }
}

/// The result of checking a group, with the first problem.
struct CheckedGroup {
    group: RaftGroupId,
    segment_bytes: u64,
    entries: u64,
    bytes: u64,
    batches: u64,
    records: u64,
    last_index: LogIndex,
    last_term: Term,
    cut: Option<TornTail>,
    settled: Blocks,
    bad: Option<BadPlace>,
    /// Whether the journal has invalid contents with a right checksum. Applying such a journal
    /// might panic.
    is_senseless: bool,
    /// The result of comparing the group with that of another node.
    compared: Option<Compared>,
    /// The offset that each partition's next record must have, if it is known yet.
    next_offsets: FxHashMap<PartitionKey, i64>,
}

fn check_group(
    stopped: &Stopped,
    files: &GroupFiles,
    source: &mut Watched,
    remote: Option<&mut JournalClient>,
) -> anyhow::Result<CheckedGroup> {
    let segment_bytes = stopped.dir.facts().segment_bytes;
    let mut checked = CheckedGroup::new(files.group, segment_bytes);
    if let Err(why) = VoteFile::decode(&files.vote) {
        checked.found_bad(BadPlace::of_group(
            files.group,
            format!("Raft group {}: {why}", files.group),
        ));
    }
    let checkpoint = checked.checkpoint(files);
    let mut reached = false;
    let committed = checkpoint.as_ref().map_or(Position(0), |checkpoint| checkpoint.applied.end);
    let mut against = remote.map(|remote| Against::new(remote, files.group, committed));
    let mut asked = Ok(());
    let walked = walk(stopped.node(), segment_bytes, files, source, |entry| {
        checked.entry(entry);
        if let (Some(against), Ok(())) = (&mut against, &asked) {
            let position = entry.header.position;
            let term = entry.header.term;
            asked = against.entry(EntrySum { position, term, crc: entry.crc }, entry.end());
        }
        if let Some(checkpoint) = &checkpoint
            && entry.end() == checkpoint.applied.end
        {
            reached = true;
            checked.meets(entry, checkpoint);
        }
    });
    match walked {
        Ok(recovered) => checked.cut = recovered.cut,
        // A problem that was found before the end of the walk lies earlier in the journal, so it is
        // kept.
        Err(bad) => checked.found_bad(bad),
    }
    let covered = checkpoint.map(|checkpoint| checkpoint.applied);
    if let Some(applied) = covered.filter(|applied| applied.index.0 > 0 && !reached) {
        let what = format!("no entry ends at position {}, up to which it goes", applied.end);
        checked.found_bad(bad_checkpoint(files.group, &what));
    }
    asked?;
    checked.compared = against.map(|against| against.compared);
    Ok(checked)
}

fn bad_checkpoint(group: RaftGroupId, what: &str) -> BadPlace {
    BadPlace::of_group(
        group,
        format!("Raft group {group}: the checkpoint is not the journal's: {what}"),
    )
}

impl CheckedGroup {
    fn new(group: RaftGroupId, segment_bytes: u64) -> CheckedGroup {
        CheckedGroup {
            group,
            segment_bytes,
            entries: 0,
            bytes: 0,
            batches: 0,
            records: 0,
            last_index: LogIndex::default(),
            last_term: Term::default(),
            cut: None,
            settled: Blocks::default(),
            bad: None,
            is_senseless: false,
            compared: None,
            next_offsets: FxHashMap::default(),
        }
    }

    fn is_ok(&self) -> bool {
        self.bad.is_none() && self.compared.as_ref().is_none_or(Compared::is_equal)
    }

    fn found_bad(&mut self, bad: BadPlace) {
        self.bad.get_or_insert(bad);
    }

    fn checkpoint(&mut self, files: &GroupFiles) -> Option<Checkpoint> {
        let decoded = checkpoint::decode(files.checkpoint.as_ref()?);
        decoded.map_err(|why| self.found_bad(bad_checkpoint(files.group, &why))).ok()
    }

    fn entry(&mut self, entry: &Entry<'_>) {
        let position = entry.header.position;
        self.entries += 1;
        self.bytes += entry.end().0 - position.0;
        self.last_index = entry.header.index;
        self.last_term = entry.header.term;
        let mut runs = 0;
        for (run, data) in entry.runs() {
            runs += 1;
            let checked = match run.kind {
                RunKind::Records => self.records(&run, entry.data(data)),
                RunKind::Command if self.group != CATALOG_GROUP => {
                    Err("a command, which only Raft group 0 has".to_owned())
                }
                RunKind::Command => Command::decode(entry.data(data))
                    .map(drop)
                    .map_err(|error| format!("a command that can't be read: {error}")),
                RunKind::LogStart | RunKind::Padding => Ok(()),
                RunKind::Transactions => {
                    transactions::TransactionRecord::decode_all(entry.data(data))
                        .try_for_each(|record| record.map(drop))
                        .map_err(|error| {
                            format!("a transaction record that can't be read: {error}")
                        })
                }
                RunKind::Queues => QueueRecord::decode_all(entry.data(data))
                    .try_for_each(|record| record.map(drop))
                    .map_err(|error| format!("a record about a queue that can't be read: {error}")),
                RunKind::Packs => packs::PackRecord::decode_all(entry.data(data))
                    .try_for_each(|record| record.map(drop))
                    .map_err(|error| format!("a record about packs that can't be read: {error}")),
                RunKind::Moves => moves::MoveRecord::decode_all(entry.data(data))
                    .try_for_each(|record| record.map(drop))
                    .map_err(|error| format!("a record about a move that can't be read: {error}")),
                RunKind::ArrivalTimes => Mark::decode_all(entry.data(data))
                    .try_for_each(|record| record.map(drop))
                    .map_err(|error| format!("an arrival time that can't be read: {error}")),
                RunKind::Members => Members::decode(&mut entry.data(data))
                    .map(drop)
                    .map_err(|error| error.to_string()),
                RunKind::Coordinator => Record::decode_all(entry.data(data))
                    .try_for_each(|record| record.map(drop))
                    .map_err(|error| format!("a record that can't be read: {error}")),
            };
            if let Err(what) = checked {
                self.bad_entry(position, &format!("partition {}: {what}", run.partition));
            }
        }
        if runs != entry.header.run_count {
            self.bad_entry(position, "its directory makes no sense");
        }
    }

    fn bad_entry(&mut self, position: Position, what: &str) {
        let segment = SegmentId(position.0 / self.segment_bytes);
        self.is_senseless = true;
        self.found_bad(BadPlace::at(self.group, segment, position, what));
    }

    /// Checks the batches of a run, and that they fill the whole run.
    fn records(&mut self, run: &Run, records: &[u8]) -> Result<(), String> {
        let next = *self.next_offsets.get(&run.partition).unwrap_or(&run.base_offset.0);
        self.next_offsets.insert(run.partition, run.last_offset.0.saturating_add(1));
        if run.base_offset.0 != next {
            return Err(format!("offset {next} should follow, and {} does", run.base_offset));
        }
        let mut next = next;
        let mut end = 0;
        let mut batches = 0;
        for (range, batch) in record_batch::batches(records) {
            if !record_batch::crc_matches(&records[range.clone()]) {
                return Err(format!("the crc of the record batch at offset {next} is wrong"));
            }
            if batch.base_offset < next || batch.base_offset > next && !run.has_gaps() {
                let found = batch.base_offset;
                return Err(format!("a record batch says offset {found} and lies at {next}"));
            }
            end = range.end;
            next = batch.last_offset().saturating_add(1);
            batches += 1;
            self.records += u64::try_from(batch.record_count).unwrap_or(0);
        }
        self.batches += u64::from(batches);
        if end != records.len() || batches != run.batch_count() || next != run.last_offset.0 + 1 {
            return Err("its record batches are not those that its directory names".to_owned());
        }
        Ok(())
    }

    /// Compares the checkpoint with the last entry that it covers, and with the offsets up to
    /// there.
    fn meets(&mut self, entry: &Entry<'_>, checkpoint: &Checkpoint) {
        let applied = &checkpoint.applied;
        let index = entry.header.index;
        let term = entry.header.term;
        if (index, term, entry.crc) != (applied.index, applied.term, applied.crc) {
            let what = format!("it names index {}, and there lies {index}", applied.index);
            self.found_bad(bad_checkpoint(self.group, &what));
        }
        for partition in checkpoint.partitions.iter() {
            let key = partition.key;
            let end = partition.log_end();
            if let Some(&next) = self.next_offsets.get(&key).filter(|next| **next != end.0) {
                let what = format!("partition {key} ends at offset {next}, and it says {end}");
                self.is_senseless = true;
                self.found_bad(bad_checkpoint(self.group, &what));
            }
        }
    }

    fn to_text(&self) -> String {
        let mut text = format!(
            "Raft group {}: entries {}, {}, record batches {}, records {}, up to index {} of term \
             {}\n",
            self.group,
            human_count(self.entries),
            human_bytes(self.bytes),
            human_count(self.batches),
            human_count(self.records),
            self.last_index,
            self.last_term
        );
        if let Some(cut) = self.cut {
            text.push_str(&format!(
                "  torn tail of {} entries, {}, at position {}: the next start cuts it\n",
                cut.entries,
                human_bytes(cut.bytes),
                cut.position
            ));
        }
        text.push_str(&self.settled.to_text());
        match &self.bad {
            Some(bad) => text.push_str(&format!("  BAD: {}\n", bad.problem)),
            None => text.push_str("  ok\n"),
        }
        text.extend(self.compared.as_ref().map(Compared::to_text));
        text
    }

    fn to_json(&self) -> Value {
        json!({
            "group": self.group.0,
            "entries": self.entries,
            "bytes": self.bytes,
            "batches": self.batches,
            "records": self.records,
            "last_index": self.last_index.0,
            "last_term": self.last_term.0,
            "torn_tail": self.cut.map(|cut| json!({
                "position": cut.position.0,
                "entries": cut.entries,
                "bytes": cut.bytes,
            })),
            "settled": self.settled.to_json(),
            "bad": self.bad.as_ref().map(BadPlace::to_json),
            "against": self.compared.as_ref().map(Compared::to_json),
        })
    }
}
