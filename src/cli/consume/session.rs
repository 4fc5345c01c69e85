//! The main thread of a consumer: decides which partitions are read, from where and by whom.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::iter::repeat;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::Thread;
use std::time::Instant;

use anyhow::{Error, Result, ensure};
use kafka_protocol::messages::TopicName;

use super::ConsumeArgs;
use super::pipe::check_reader;
use super::printer::RecordPrinter;
use super::progress::{ConsumeProgress, PartitionCursor, offsets_of};
use super::reader::{self, Event};
use super::topics::ConsumedTopics;
use crate::complain;
use crate::output::StdoutClosed;
use hutong_client::cluster::{Cluster, Key};
use hutong_client::group::member::{GroupConsumer, Offsets};
use hutong_client::moment::looks_like_seconds;
use hutong_client::position::Position;
use hutong_client::records::retry::{Interrupted, RetryTimeout, TICK};

struct ConsumeSession<'a> {
    args: &'a ConsumeArgs,
    cluster: Cluster,
    retry_timeout: RetryTimeout,
    topics: ConsumedTopics<'a>,
    /// The offsets that `--from` and `--until` stood for in each partition when the command began.
    /// Partitions that were created later have no entry, since all their records came after that
    /// moment.
    starts: Offsets,
    stops: Offsets,
    /// The topics that were deleted and created again, and that the consumer hasn't yet begun to
    /// read anew.
    replaced: Vec<TopicName>,
    member: Option<GroupConsumer<'a>>,
    progress: Arc<ConsumeProgress>,
    readers: BTreeMap<i32, Thread>,
    events: SyncSender<Event>,
}

/// Reads and prints the topics. A member of a group then commits and leaves, even after an error.
pub fn run(
    args: &ConsumeArgs,
    printer: RecordPrinter,
    mut cluster: Cluster,
    retry_timeout: RetryTimeout,
) -> Result<()> {
    let (topics, is_new) = ConsumedTopics::wait_for(args, &mut cluster, &retry_timeout)?;
    for leaders in topics.found.values() {
        args.partitions.iter().try_for_each(|partition| leaders.check_partition(*partition))?;
    }
    let (events, inbox) = sync_channel(0);
    let mut session = ConsumeSession {
        member: args.group.as_ref().map(|group| GroupConsumer::new(group, retry_timeout.clone())),
        progress: Arc::new(ConsumeProgress::new(printer)),
        starts: Offsets::new(),
        stops: Offsets::new(),
        replaced: Vec::new(),
        readers: BTreeMap::new(),
        args,
        cluster,
        retry_timeout,
        topics,
        events,
    };
    if !is_new {
        session.find_range()?;
    }
    let outcome = match session.follow(&inbox).and_then(|()| session.wait_for_reader()) {
        Err(error) if error.is::<Interrupted>() || error.is::<StdoutClosed>() => Ok(()),
        outcome => outcome,
    };
    let released = session.progress.release();
    let is_finished = session.progress.has_enough()
        || session.retry_timeout.check_stop().is_err()
        || session.is_done(&released);
    let offsets = offsets_of(&released);
    let left = session.member.map_or(Ok(()), |member| member.leave(&mut session.cluster, &offsets));
    outcome.and(left)?;
    match (&session.progress.pipe, &args.group) {
        (Some(pipe), Some(group)) => pipe.check_end(group, is_finished),
        _ => Ok(()),
    }
}

impl ConsumeSession<'_> {
    /// The partitions that the options ask for.
    fn chosen(&self) -> Vec<Key> {
        let named = &self.args.partitions;
        let all = self
            .topics
            .found
            .iter()
            .flat_map(|(name, leaders)| repeat(name.clone()).zip(0..leaders.count()));
        all.filter(|(_, number)| named.is_empty() || named.contains(number)).collect()
    }

    /// The offset that a value of `--from` or `--until` stands for in each of the partitions.
    fn find(
        &mut self,
        position: Position,
        partitions: &[Key],
        committed_only: bool,
    ) -> Result<Offsets> {
        self.retry_timeout
            .retry(|| position.find_all(&mut self.cluster, partitions, committed_only))
    }

    fn name(&self, (topic, number): &Key) -> String {
        self.topics.name(topic, *number)
    }

    fn find_range(&mut self) -> Result<()> {
        let partitions = self.chosen();
        let committed_only = !self.args.uncommitted;
        // Only a `--from` that counts back from a partition's end takes the first open transaction
        // as that end. An explicit offset or time may lie after the start of an open transaction.
        let from_end = matches!(self.args.from, Position::BeforeEnd(_));
        self.starts = self.find(self.args.from, &partitions, committed_only && from_end)?;
        if let Some(stop) = self.args.stop() {
            self.stops = self.find(stop, &partitions, false)?;
            if committed_only {
                self.stop_at_open_transactions(stop, &partitions)?;
            }
        }
        if let Position::Offset(wanted @ 1..) = self.args.from
            && let Some((partition, start)) = self.starts.iter().find(|(_, at)| **at != wanted)
        {
            let is_time = looks_like_seconds(wanted) || looks_like_seconds(wanted / 1000);
            let partition = self.name(partition);
            let cure = if is_time { "; a time has @ in front" } else { "" };
            complain(&format!("{partition} has no offset {wanted}; beginning at {start}{cure}"));
        }
        Ok(())
    }

    /// Moves each partition's stop offset back to the start of its first open transaction. The user
    /// is warned, since the later records of other producers are then missing too.
    fn stop_at_open_transactions(&mut self, stop: Position, partitions: &[Key]) -> Result<()> {
        let stable = self.find(stop, partitions, true)?;
        if let Some((partition, at)) = stable.iter().find(|(key, at)| **at < self.stops[*key]) {
            let partition = self.name(partition);
            complain(&format!(
                "{partition} is read up to offset {at}, as a transaction is open; --uncommitted \
                 reads on"
            ));
        }
        self.stops = stable;
        Ok(())
    }

    fn follow(&mut self, inbox: &Receiver<Event>) -> Result<()> {
        while !self.progress.has_enough() {
            self.retry_timeout.check_stop()?;
            check_reader()?;
            self.begin_replaced()?;
            self.take_partitions()?;
            if self.is_done(&self.progress.cursors()) {
                break;
            }
            let mut retriable_error = self.find_leaders().err();
            for event in inbox.recv_timeout(TICK).into_iter().chain(inbox.try_iter()) {
                retriable_error = self.take_event(event)?.or(retriable_error);
            }
            match retriable_error {
                Some(error) => self.retry_timeout.on_failure(error)?,
                None if self.progress.cursors().values().any(|cursor| cursor.is_failing) => {}
                None => self.retry_timeout.reset(),
            }
        }
        Ok(())
    }

    /// Stays in the group until the reader of a pipe has read the last records.
    fn wait_for_reader(&mut self) -> Result<()> {
        let Some(pipe) = self.progress.pipe.clone() else { return Ok(()) };
        loop {
            let began = Instant::now();
            if pipe.wait_until_read(|| began.elapsed() >= TICK)? {
                return Ok(());
            }
            self.retry_timeout.check_stop()?;
            self.take_partitions()?;
        }
    }

    fn is_done(&self, cursors: &BTreeMap<Key, PartitionCursor>) -> bool {
        let may_get_more = cursors.len() < self.stops.len()
            && self.member.as_ref().is_some_and(GroupConsumer::is_new);
        self.args.stop().is_some()
            && cursors.values().all(PartitionCursor::is_done)
            && !may_get_more
    }

    /// Takes up the partitions that are new in the topic, or that the group assigns.
    fn take_partitions(&mut self) -> Result<()> {
        let mut released = BTreeMap::new();
        let taken = match &mut self.member {
            None => self.chosen().into_iter().map(|partition| (partition, None)).collect(),
            Some(member) => {
                member.topics = self.topics.subscription();
                member.topic_ids = self.topics.ids();
                let offsets = || self.progress.offsets();
                let release = || {
                    released = self.progress.release();
                    offsets_of(&released)
                };
                member.keep_up(&mut self.cluster, offsets, release)?
            }
        };
        let late_stop = if self.args.stop().is_some() { 0 } else { i64::MAX };
        let mut cursors = self.progress.cursors();
        for (partition, committed) in taken {
            // If a rebalance gives a partition back as it was, the records in the pipe aren't
            // printed a second time.
            let is_unchanged = |old: &PartitionCursor| {
                let id = self.topics.found.get(&partition.0).and_then(|topic| topic.id);
                committed == Some(old.first_unread()) && old.topic_id == id
            };
            if let Some(old) = released.remove(&partition).filter(is_unchanged) {
                cursors.insert(partition, PartitionCursor { leader: None, ..old });
                continue;
            }
            cursors.entry(partition.clone()).or_insert_with(|| PartitionCursor {
                next: committed.or(self.starts.get(&partition).copied()).unwrap_or(0),
                piped: VecDeque::new(),
                stop: self.stops.get(&partition).copied().unwrap_or(late_stop),
                leader: None,
                topic_id: None,
                is_failing: false,
            });
        }
        Ok(())
    }

    /// Asks for the topics again, and forgets all offsets in topics that were deleted or created
    /// again.
    fn refresh(&mut self) -> Result<()> {
        let old = self.topics.ids();
        self.topics.refresh(&mut self.cluster)?;
        let is_replaced = |(name, id): &(TopicName, _)| old.get(name).is_some_and(|old| old != id);
        self.replaced
            .extend(self.topics.ids().into_iter().filter(is_replaced).map(|(name, _)| name));
        // A topic that matched a pattern of `--regex` earlier may have been deleted since.
        let stays = |(topic, _): &Key| {
            self.topics.found.contains_key(topic) && !self.replaced.contains(topic)
        };
        self.progress.cursors().retain(|partition, _| stays(partition));
        self.starts.retain(|partition, _| stays(partition));
        self.stops.retain(|partition, _| stays(partition));
        Ok(())
    }

    /// Tells the user of the topics that were deleted and created again. Their partitions are then
    /// read as new partitions.
    fn begin_replaced(&mut self) -> Result<()> {
        for topic in self.replaced.drain(..) {
            let topic = topic.as_str();
            ensure!(
                self.args.stop().is_none(),
                "topic {topic} was made anew while it was read: run the command again"
            );
            complain(&format!("topic {topic} was made anew; going on at its beginning"));
            if let Some(member) = &mut self.member {
                member.join_again();
            }
        }
        Ok(())
    }

    /// Hands each partition to the reader thread of its leader. A partition without a leader
    /// doesn't hold up the others.
    fn find_leaders(&mut self) -> Result<()> {
        let is_unread = |cursor: &PartitionCursor| cursor.leader.is_none() && !cursor.is_done();
        if !self.topics.is_old() && !self.progress.cursors().values().any(is_unread) {
            return Ok(());
        }
        self.refresh()?;
        let progress = Arc::clone(&self.progress);
        let mut outcome = Ok(());
        for (partition, cursor) in
            progress.cursors().iter_mut().filter(|(_, cursor)| !cursor.is_done())
        {
            let (topic, _) = partition;
            cursor.topic_id = self.topics.found[topic].id;
            match self.wake_reader(partition) {
                Ok(broker) => cursor.leader = Some(broker),
                Err(error) => outcome = Err(error),
            }
        }
        outcome
    }

    /// Starts or wakes the reader for a partition, and returns its broker.
    fn wake_reader(&mut self, (topic, number): &Key) -> Result<i32> {
        let broker = self.topics.found[topic].of(*number)?;
        match self.readers.entry(broker) {
            Entry::Occupied(reader) => reader.get().unpark(),
            Entry::Vacant(room) => {
                let dialer = self.cluster.dialer(broker)?;
                let progress = Arc::clone(&self.progress);
                let events = self.events.clone();
                room.insert(reader::start(self.args, broker, dialer, progress, events)?);
            }
        }
        Ok(broker)
    }

    /// Handles a message from a reader thread. A retriable error is returned as `Ok(Some(..))`.
    fn take_event(&mut self, event: Event) -> Result<Option<Error>> {
        match event {
            Event::Idle => Ok(None),
            Event::OutOfRange(partitions) => self.move_inside(&partitions).map(|()| None),
            Event::Lost(broker, error) => {
                self.readers.remove(&broker);
                for cursor in self.progress.cursors().values_mut() {
                    if cursor.leader == Some(broker) && !cursor.is_done() {
                        cursor.leader = None;
                        cursor.is_failing = true;
                    }
                }
                Ok(Some(error))
            }
            Event::Failed(error) => Err(error),
        }
    }

    /// Moves partitions whose offsets are out of range to their first records. That happens when
    /// records were deleted, or when a topic without an id was created again.
    fn move_inside(&mut self, partitions: &[Key]) -> Result<()> {
        // The topic may have been created again: some brokers report topic ids, but serve fetches
        // by name.
        self.retry_timeout.clone().retry(|| self.refresh())?;
        let next_of = |(key, cursor): (&Key, &PartitionCursor)| (key.clone(), cursor.next);
        let offsets: Offsets = self.progress.cursors().iter().map(next_of).collect();
        let firsts = self.find(Position::BEGINNING, partitions, false)?;
        let ends = self.find(Position::END, partitions, false)?;
        for ((partition, first), end) in firsts.into_iter().zip(ends.into_values()) {
            if let Some(next) =
                offsets.get(&partition).filter(|offset| !(first..=end).contains(offset))
            {
                let name = self.name(&partition);
                complain(&format!("{name} has no offset {next}; going on at {first}"));
                self.progress.cursors().entry(partition).and_modify(|cursor| {
                    cursor.next = first;
                    cursor.piped.clear();
                });
            }
        }
        Ok(())
    }
}
