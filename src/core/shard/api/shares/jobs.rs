//! Lists the unfinished records (*jobs*) of queues and their dead-letter topics for operators. It
//! also records which dead letters were sent back to their source topic. The requests are defined
//! in `job_fields`.

use std::collections::BTreeMap;

use kafka_protocol::messages::ApiKey;

use super::Sharing;
use super::calls::Call;
use super::spot::{Spot, Start};
use crate::metadata::{Catalog, Command, Destination, NewLetterTopic};
use crate::queues::{FirstRanges, QueueRefusal};
use crate::replicated::Caller;
use crate::shard::boundary::request_ids::RequestContext;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::job_fields::{
    JOBS_TAG, JobFate, JobList, JobLists, JobState, JobsWanted, LetterTopic, LetterTopics,
    SentLetters, Sorting, bookmark_of, is_bookmark,
};
use hutong_protocol::model::ids::{RaftGroupId, TopicId};
use hutong_protocol::security::acl::ResourceKind;

/// Limits the work for one response. No further queue is added once this many offset ranges were
/// examined.
const RANGES_PER_RESPONSE: usize = 10_000;
/// The work of finding a queue's dead-letter topic, counted in examined offset ranges. It can be
/// this high if the topic doesn't exist yet.
const RANGES_PER_OUTLOOK: usize = 1_000;

const NOT_YET: QueueRefusal =
    (ErrorCode::LEADER_NOT_AVAILABLE, "The bookmark isn't ready: try again.");
const INVALID: QueueRefusal = (ErrorCode::INVALID_REQUEST, "Only a bookmark takes sent letters.");

/// The fate of the records that a queue gives up on, and the reason, if any, why their dead letters
/// can't be written now.
type Outlook = (JobFate, Option<String>);

/// Caches each `Outlook` that one request has computed. It is the same for all queues of a topic in
/// one Raft group.
type Outlooks = BTreeMap<(TopicId, RaftGroupId), Outlook>;

/// How many share groups name each topic for their dead letters.
pub(super) type Namers<'a> = BTreeMap<&'a str, usize>;

impl<'a> Sharing<'a> {
    /// Answers a DescribeShareGroupOffsets request that asks for the unfinished records of queues.
    /// A malformed request gets no list.
    pub(super) fn tell_jobs(&mut self, request_context: RequestContext, field: &[u8]) {
        let mut lists = JobLists::default();
        let mut outlooks = Outlooks::new();
        let mut work = 0;
        if let Ok(JobsWanted { queues, from, ranges }) = JobsWanted::decode(field) {
            for named in queues.partitions {
                let first = FirstRanges::new(from, ranges.into());
                let spot = self.rights().group(&queues.group).and_then(|()| {
                    let spot = Spot::find(self.catalog, &queues.group, named);
                    let spot = spot.ok_or(ErrorCode::LEADER_NOT_AVAILABLE)?;
                    self.rights().topic(&spot.topic.name).map(|()| spot)
                });
                let list = spot.and_then(|spot| self.jobs(&spot, first, &mut outlooks, &mut work));
                lists.0.push(list);
                if work >= RANGES_PER_RESPONSE {
                    break;
                }
            }
        }
        self.answer_with_field(request_context, JOBS_TAG, &lists.encode());
    }

    fn jobs(
        &mut self,
        spot: &Spot<'_>,
        mut first: FirstRanges,
        outlooks: &mut Outlooks,
        work: &mut usize,
    ) -> Result<JobList, ErrorCode> {
        let elsewhere = ErrorCode::NOT_LEADER_OR_FOLLOWER;
        let log = &self.groups.get(spot.place.group).ok_or(elsewhere)?.log;
        let env = spot.env(log, self.now).ok_or(elsewhere)?;
        let start = spot.start(log, self.now);
        let is_full = log.refuses_records(0);
        let priorities = match start.ok_or(elsewhere)? {
            Start::Ahead => return Err(ErrorCode::LEADER_NOT_AVAILABLE),
            Start::At(from) | Start::Search { from, .. } => {
                first.offer(from..env.end, 0, JobState::Unlisted { priority: 0, floor: None });
                1
            }
            Start::Begun => {
                let listed = spot.with(self.groups, self.now, |live, env| {
                    live.list(env, &mut first);
                    live.priorities()
                });
                listed.ok_or(elsewhere)?
            }
        };
        *work += first.offered;
        let outlook = outlooks.entry((spot.topic.id, spot.place.group)).or_insert_with(|| {
            *work += RANGES_PER_OUTLOOK;
            self.outlook(spot)
        });
        let (fate, obstacle) = outlook.clone();
        let lacks_space = is_full && matches!(fate, JobFate::Letter(_));
        let (ranges, has_more) = first.finish();
        let rules = env.rules;
        Ok(JobList {
            ranges,
            has_more,
            end: env.end,
            now: self.now.wallclock.0,
            deliveries_max: rules.deliveries_max,
            is_paused: rules.is_paused,
            fate,
            obstacle: obstacle.or(lacks_space.then(|| "free some space on the full disk".into())),
            sorting: self.may_read(&spot.topic.name).then(|| Sorting {
                priorities,
                committed_only: spot.config.committed_only,
                has_due_times: rules.has_due_times,
                delay_ms: rules.delay_ms,
                filter: rules.filter.cloned(),
            }),
        })
    }

    /// Finds out where a queue's next dead letter would go, and changes nothing.
    fn outlook(&mut self, spot: &Spot<'_>) -> Outlook {
        if !spot.has_letters() {
            return (JobFate::Stays, None);
        }
        let catalog = self.catalog;
        let group = spot.place.group;
        let named = spot.letter_topic().map(str::to_owned);
        let refusal = |command: &Command| catalog.check(command).err().map(|why| why.to_string());
        let (topic, obstacle) =
            match catalog.letter_destination(spot.group, spot.letter_topic(), spot.topic) {
                Destination::Topic(topic) => {
                    let is_beside = topic.partitions.iter().any(|place| place.group == group);
                    let growth = Command::AddPartitionIn { id: topic.id, group };
                    let obstacle = if is_beside { None } else { refusal(&growth) };
                    (Some(topic.name.to_string()), obstacle)
                }
                Destination::Blocked(cure) => (named, Some(cure)),
                Destination::Unlisted(command) => (named, refusal(&command)),
                Destination::Missing => {
                    let id = TopicId(self.random.uuid());
                    let share_group = spot.group.to_owned();
                    let new = NewLetterTopic { id, share_group, source: spot.topic.id, group };
                    match catalog.checked_letter_topic(&new) {
                        Ok((name, _)) => (Some(name), None),
                        Err(why) => (None, Some(why.to_string())),
                    }
                }
            };
        if topic.as_ref().is_some_and(|name| !self.rights().sees_topic(name)) {
            let cure = "ask somebody who may describe their topic, or see the broker's log";
            return (JobFate::Letter(None), obstacle.map(|_| cure.to_owned()));
        }
        (JobFate::Letter(topic), obstacle)
    }

    fn may_read(&self, topic: &str) -> bool {
        self.rights().for_api(ApiKey::Fetch).has(ResourceKind::Topic, topic)
    }

    /// The dead-letter topics of the share group `id` that the client may see. `namers` is filled
    /// on first use, and is reused for the other share groups of the same request.
    pub(super) fn letter_topics(&self, id: &str, namers: &mut Option<Namers<'a>>) -> LetterTopics {
        let catalog = self.catalog;
        let rights = self.rights();
        let bookmark = bookmark_of(id);
        let named = catalog.group_configs().of_share(id).letter_topic.as_deref();
        let made = catalog.describe_letter_topics(id).value;
        let made = made.split(',');
        let all = made.filter(|name| Some(*name) != named).chain(named);
        let existing = all.filter(|name| catalog.topic(name.as_bytes()).is_some());
        let (seen, hidden): (Vec<_>, Vec<_>) = existing.partition(|name| rights.sees_topic(name));
        let topics = seen.into_iter().map(|name| LetterTopic {
            name: name.to_owned(),
            is_shared: Some(name) == named
                && namers.get_or_insert_with(|| count_namers(catalog)).get(name) > Some(&1),
            is_readable: self.may_read(name),
        });
        LetterTopics {
            topics: topics.collect(),
            hides_some: !hidden.is_empty(),
            has_bookmark: catalog.share_groups().get(&bookmark).is_some()
                && rights.has(ResourceKind::Group, &bookmark),
            has_settings: rights.for_api(ApiKey::DescribeConfigs).has(ResourceKind::Group, id),
        }
    }

    /// Handles a ShareAcknowledge request that marks dead letters as sent back to their source
    /// topic. They are marked in a *bookmark*, a share group that exists for this purpose.
    pub(super) fn note_sent(&mut self, caller: Caller, mut call: Box<Call>, field: &[u8]) {
        let allowed = self.rights().group(&call.group);
        let allowed = allowed.map_err(|code| (code, "This needs Read on the group."));
        let sent = SentLetters::decode(field).ok().filter(|_| is_bookmark(&call.group));
        let sent = match allowed.and_then(|()| sent.ok_or(INVALID)) {
            Ok(sent) => sent,
            Err(refusal) => return self.refuse(caller, call, refusal, false),
        };
        let mut part = self.part_of(sent.partition);
        let result = match part.error {
            ErrorCode::NONE => self.finish_sent(&call.group, &sent),
            code => Err((code, "")),
        };
        if let (Ok(()), Some(raft_group)) = (result, part.raft_group) {
            self.confirm(caller, &mut call, raft_group);
        }
        part.acknowledged = Some(result);
        call.parts.push(part);
        self.start(caller, call);
    }

    fn finish_sent(&mut self, bookmark: &str, sent: &SentLetters) -> Result<(), QueueRefusal> {
        let spot = Spot::find(self.catalog, bookmark, sent.partition).ok_or(NOT_YET)?;
        let log = &self.groups.get(spot.place.group).ok_or(NOT_YET)?.log;
        if spot.altered().map(|(_, offset)| offset) != sent.altered {
            return Err(NOT_YET);
        } else if log.refuses_records(0) {
            return Err((ErrorCode::KAFKA_STORAGE_ERROR, "The disk is full: free some space."));
        }
        let has_begun = match spot.start(log, self.now) {
            Some(Start::At(offset)) => self.begin(&spot, offset),
            start => start == Some(Start::Begun),
        };
        if !has_begun {
            return Err(NOT_YET);
        }
        spot.with(self.groups, self.now, |live, env| live.finish_sent(env, &sent.offsets))
            .ok_or(NOT_YET)?
    }
}

fn count_namers(catalog: &Catalog) -> Namers<'_> {
    let configs = catalog.group_configs();
    let mut namers = Namers::new();
    for topic in configs.ids().filter_map(|id| configs.of_share(id).letter_topic.as_deref()) {
        *namers.entry(topic).or_default() += 1;
    }
    namers
}
