//! The main thread of a consumer: decides which partitions are read, from where and by whom.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::iter::repeat;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::Thread;

use anyhow::{Error, Result, ensure};
use kafka_protocol::messages::TopicName;

use super::ConsumeArgs;
use super::printer::{Printer, check_reader};
use super::progress::{Place, Progress};
use super::reader::{self, Event};
use super::topics::Topics;
use crate::cli::complain;
use crate::cli::moment::looks_like_seconds;
use crate::cli::output::StdoutClosed;
use crate::cli::position::Position;
use hutong_client::cluster::{Cluster, Key};
use hutong_client::group::member::{Member, Offsets};
use hutong_client::records::retry::{Interrupted, Patience, TICK};

struct Session<'a> {
    args: &'a ConsumeArgs,
    cluster: Cluster,
    patience: Patience,
    topics: Topics<'a>,
    /// Where `--from` and `--until` were when the command began. Partitions that came later are
    /// missing, and all their records are behind both.
    starts: Offsets,
    stops: Offsets,
    /// The topics that were made anew, and that aren't begun again yet.
    replaced: Vec<TopicName>,
    member: Option<Member<'a>>,
    progress: Arc<Progress>,
    readers: BTreeMap<i32, Thread>,
    events: SyncSender<Event>,
}

/// Reads the topics. However that ends, a member of a group commits and leaves.
pub fn run(args: &ConsumeArgs, mut cluster: Cluster, patience: Patience) -> Result<()> {
    let (topics, is_new) = Topics::wait_for(args, &mut cluster, &patience)?;
    for leaders in topics.found.values() {
        args.partitions.iter().try_for_each(|partition| leaders.check_partition(*partition))?;
    }
    let (events, inbox) = sync_channel(0);
    let mut session = Session {
        member: args.group.as_ref().map(|group| Member::new(group, patience.clone())),
        progress: Arc::new(Progress::new(Printer::new(args)?)),
        starts: Offsets::new(),
        stops: Offsets::new(),
        replaced: Vec::new(),
        readers: BTreeMap::new(),
        args,
        cluster,
        patience,
        topics,
        events,
    };
    if !is_new {
        session.find_range()?;
    }
    let outcome = match session.follow(&inbox) {
        Err(error) if error.is::<Interrupted>() || error.is::<StdoutClosed>() => Ok(()),
        outcome => outcome,
    };
    let offsets = session.progress.release();
    outcome
        .and(session.member.map_or(Ok(()), |member| member.leave(&mut session.cluster, &offsets)))
}

impl Session<'_> {
    /// The partitions that the options ask for.
    fn chosen(&self) -> Vec<Key> {
        let named = &self.args.partitions;
        let all =
            self.topics.found.iter().flat_map(|(name, it)| repeat(name.clone()).zip(0..it.count()));
        all.filter(|(_, number)| named.is_empty() || named.contains(number)).collect()
    }

    /// The offsets of a position in these partitions, of which those of a topic are together.
    fn find(
        &mut self,
        position: Position,
        partitions: &[Key],
        committed_only: bool,
    ) -> Result<Offsets> {
        let mut all = Offsets::new();
        for own in partitions.chunk_by(|a, b| a.0 == b.0) {
            let (topic, numbers) = (&own[0].0, Vec::from_iter(own.iter().map(|key| key.1)));
            let find = || position.find(&mut self.cluster, topic, &numbers, committed_only);
            let found = self.patience.retry(find)?.into_iter();
            all.extend(found.map(|(number, offset)| ((topic.clone(), number), offset)));
        }
        Ok(all)
    }

    fn name(&self, (topic, number): &Key) -> String {
        self.topics.name(topic, *number)
    }

    fn find_range(&mut self) -> Result<()> {
        let (partitions, committed_only) = (self.chosen(), !self.args.uncommitted);
        // An offset or a time may lie behind the start of an open transaction.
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
            let (partition, cure) =
                (self.name(partition), if is_time { "; a time has @ in front" } else { "" });
            complain(&format!("{partition} has no offset {wanted}; beginning at {start}{cure}"));
        }
        Ok(())
    }

    /// Moves the stops before open transactions. The user is told, since even records of other
    /// producers are missing then.
    fn stop_at_open_transactions(&mut self, stop: Position, partitions: &[Key]) -> Result<()> {
        let stable = self.find(stop, partitions, true)?;
        if let Some((partition, at)) = stable.iter().find(|(it, at)| **at < self.stops[*it]) {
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
            self.patience.check_stop()?;
            check_reader()?;
            self.begin_replaced()?;
            self.take_partitions()?;
            if self.is_done() {
                break;
            }
            let mut trouble = self.find_leaders().err();
            for event in inbox.recv_timeout(TICK).into_iter().chain(inbox.try_iter()) {
                trouble = self.take_event(event)?.or(trouble);
            }
            match trouble {
                Some(error) => self.patience.bear(error)?,
                None if self.progress.places().values().any(|place| place.is_failing) => {}
                None => self.patience.reset(),
            }
        }
        Ok(())
    }

    fn is_done(&self) -> bool {
        let places = self.progress.places();
        let may_get_more =
            places.len() < self.stops.len() && self.member.as_ref().is_some_and(Member::is_new);
        self.args.stop().is_some() && places.values().all(Place::is_done) && !may_get_more
    }

    /// Takes up the partitions that are new in the topic, or that the group assigns.
    fn take_partitions(&mut self) -> Result<()> {
        let taken = match &mut self.member {
            None => self.chosen().into_iter().map(|partition| (partition, None)).collect(),
            Some(member) => {
                member.topics = self.topics.subscription();
                member.topic_ids = self.topics.ids();
                let (offsets, release) = (|| self.progress.offsets(), || self.progress.release());
                member.keep_up(&mut self.cluster, offsets, release)?
            }
        };
        let late_stop = if self.args.stop().is_some() { 0 } else { i64::MAX };
        let mut places = self.progress.places();
        for (partition, committed) in taken {
            places.entry(partition.clone()).or_insert_with(|| Place {
                next: committed.or(self.starts.get(&partition).copied()).unwrap_or(0),
                stop: self.stops.get(&partition).copied().unwrap_or(late_stop),
                leader: None,
                topic_id: None,
                is_failing: false,
            });
        }
        Ok(())
    }

    /// Asks for the topics again, and forgets all offsets in those that are gone or made anew.
    fn refresh(&mut self) -> Result<()> {
        let old = self.topics.ids();
        self.topics.refresh(&mut self.cluster)?;
        let is_replaced = |(name, id): &(TopicName, _)| old.get(name).is_some_and(|old| old != id);
        self.replaced
            .extend(self.topics.ids().into_iter().filter(is_replaced).map(|(name, _)| name));
        // A topic that has matched a pattern may be gone.
        let stays = |(topic, _): &Key| {
            self.topics.found.contains_key(topic) && !self.replaced.contains(topic)
        };
        self.progress.places().retain(|partition, _| stays(partition));
        self.starts.retain(|partition, _| stays(partition));
        self.stops.retain(|partition, _| stays(partition));
        Ok(())
    }

    /// Tells of the topics that were made anew. Their partitions are then taken up as new ones.
    fn begin_replaced(&mut self) -> Result<()> {
        for topic in self.replaced.drain(..) {
            let topic = topic.as_str();
            ensure!(
                self.args.stop().is_none(),
                "topic {topic} was made anew while it was read: run the command again"
            );
            complain(&format!("topic {topic} was made anew; going on at its beginning"));
            self.member.iter_mut().for_each(Member::join_again);
        }
        Ok(())
    }

    /// Hands each partition to the reader of its leader. One without a leader holds up no other.
    fn find_leaders(&mut self) -> Result<()> {
        let is_unread = |place: &Place| place.leader.is_none() && !place.is_done();
        if !self.topics.is_old() && !self.progress.places().values().any(is_unread) {
            return Ok(());
        }
        self.refresh()?;
        let (progress, mut outcome) = (Arc::clone(&self.progress), Ok(()));
        for (partition, place) in progress.places().iter_mut().filter(|(_, it)| !it.is_done()) {
            place.topic_id = self.topics.found[&partition.0].id;
            match self.wake_reader(partition) {
                Ok(broker) => place.leader = Some(broker),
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
                let (dialer, progress) = (self.cluster.dialer(broker)?, Arc::clone(&self.progress));
                let events = self.events.clone();
                room.insert(reader::start(self.args, broker, dialer, progress, events)?);
            }
        }
        Ok(broker)
    }

    /// Returns trouble that may pass as `Some`.
    fn take_event(&mut self, event: Event) -> Result<Option<Error>> {
        match event {
            Event::Idle => Ok(None),
            Event::OutOfRange(partitions) => self.move_inside(&partitions).map(|()| None),
            Event::Lost(broker, error) => {
                self.readers.remove(&broker);
                for place in self.progress.places().values_mut() {
                    if place.leader == Some(broker) && !place.is_done() {
                        (place.leader, place.is_failing) = (None, true);
                    }
                }
                Ok(Some(error))
            }
            Event::Failed(error) => Err(error),
        }
    }

    /// Goes on at the beginning where records were deleted, or where a topic without an id was
    /// made anew.
    fn move_inside(&mut self, partitions: &[Key]) -> Result<()> {
        // Some brokers tell ids, but fetch by name.
        self.patience.clone().retry(|| self.refresh())?;
        let offsets = self.progress.offsets();
        let firsts = self.find(Position::BEGINNING, partitions, false)?;
        let ends = self.find(Position::END, partitions, false)?;
        for ((partition, first), end) in firsts.into_iter().zip(ends.into_values()) {
            if let Some(next) = offsets.get(&partition).filter(|it| !(first..=end).contains(it)) {
                let name = self.name(&partition);
                complain(&format!("{name} has no offset {next}; going on at {first}"));
                self.progress.places().entry(partition).and_modify(|place| place.next = first);
            }
        }
        Ok(())
    }
}
