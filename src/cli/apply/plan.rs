//! Plans the steps that bring a cluster to what the file of `hutong apply` says.
//!
//! A kind of resource, such as users or quotas, is only read from the cluster if the file or
//! `--delete` names that kind. So a file that only has topics needs no rights on the cluster.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};

use super::file::{DeclaredTopic, File, Settings, with_unit};
use super::order::settings::{AllSettings, between};
use super::{DeletionKind, current};
use crate::access_settings::{ALLOW_EVERYONE, AUTHORIZER, SUPER_USERS};
use crate::complain;
use crate::output::plural;
use crate::settings::{Setting, changes, warn_of_idle};
use crate::topic::delete::way_back;
use hutong_client::access::{self, Entity};
use hutong_client::cluster::Cluster;
use hutong_client::losses::{Changes, losses};
use hutong_client::settings::{self, Of};
use hutong_client::topic::change::{self, NewTopic};
use hutong_protocol::kafka::admin_fields::Loss;
use hutong_protocol::kafka::trash_fields::Deletion;

/// The settings that control access. A cluster doesn't accept them in one request with other
/// settings. `apply` never deletes them, because that would open the cluster, or lock its
/// administrators out.
const OF_ACCESS: [&str; 3] = [ALLOW_EVERYONE, AUTHORIZER, SUPER_USERS];

/// The setting that lets a topic take dead letters. The cluster adds partitions to such a topic by
/// itself, so it may have more than the file says.
const TAKES_LETTERS: &str = "errors.deadletterqueue.group.enable";

/// A function that makes a step's changes. If its second argument is `true`, it changes nothing,
/// and only fails if the cluster would refuse the changes.
type Take<'a> = Box<dyn Fn(&mut Cluster, bool) -> Result<()> + 'a>;

/// Changes to a cluster that are made together.
pub struct PlanStep<'a> {
    /// One line of output for each change. Each line begins with a verb, such as "create".
    pub titles: Vec<String>,
    take: Take<'a>,
}

impl PlanStep<'_> {
    /// Fails if the cluster says that it would refuse the step. Nothing is changed.
    pub fn validate(&self, cluster: &mut Cluster) -> Result<()> {
        (self.take)(cluster, true)
    }

    /// Makes the step's changes.
    pub fn make(&self, cluster: &mut Cluster) -> Result<()> {
        (self.take)(cluster, false)
    }
}

/// A quota to set or to delete.
struct QuotaChange {
    entity: Entity,
    key: String,
    /// `None` deletes the quota.
    rate: Option<f64>,
}

/// Whether a plan is made to change a cluster, or to check the cluster afterwards.
#[derive(Clone, Copy, PartialEq)]
pub enum PlanPurpose {
    Change,
    /// The plan checks that no change is left after a run. It leaves out values that no cluster
    /// reveals, such as passwords.
    ReadBack,
}

pub(super) struct ApplyPlan<'a> {
    pub file: &'a File,
    delete: &'a [DeletionKind],
    pub purpose: PlanPurpose,
    pub steps: Vec<PlanStep<'a>>,
    /// The settings of the cluster and of its topics, before and after the steps.
    settings: [AllSettings; 2],
}

/// Plans all steps, in their order. The cluster's state is read from a node that is up to date.
pub(super) fn plan<'a>(
    cluster: &mut Cluster,
    file: &'a File,
    delete: &'a [DeletionKind],
    purpose: PlanPurpose,
) -> Result<ApplyPlan<'a>> {
    cluster.turn_to_up_to_date()?;
    let mut plan =
        ApplyPlan { file, delete, purpose, steps: Vec::new(), settings: Default::default() };
    let needs_cluster_settings = !file.cluster.0.is_empty() || plan.deletes(DeletionKind::Settings);
    let old = if needs_cluster_settings { current::cluster(cluster)? } else { Settings::default() };
    let topics = current::topics(cluster, |name| file.topics.contains_key(name))?;
    for (name, new) in &file.topics {
        if let Some(old) = topics.get(name) {
            plan.partitions(cluster, name, old, new)?;
        }
    }
    plan.cluster_and_topic_settings(cluster, &old, &topics)?;
    for (name, new) in file.topics.iter().filter(|(name, _)| !topics.contains_key(*name)) {
        plan.create(name, new);
    }
    plan.delete_topics(cluster)?;
    plan.groups(cluster)?;
    plan.quotas(cluster)?;
    plan.rights(cluster, &old)?;
    Ok(plan)
}

impl<'a> ApplyPlan<'a> {
    /// The records that the new settings would delete at once. The order of the steps makes sure
    /// that no state in between deletes others.
    pub fn losses(&self, cluster: &mut Cluster) -> Result<Vec<Loss>> {
        let [before, after] = &self.settings;
        let mut all = vec![differences(Of::Cluster, &before.cluster, &after.cluster)];
        let topics = before.topics.iter();
        all.extend(
            topics.map(|(name, old)| differences(Of::Topic(name), old, &after.topics[name])),
        );
        losses(cluster, &all)
    }

    pub fn deletes(&self, kind: DeletionKind) -> bool {
        self.delete.contains(&kind)
    }

    pub fn warn(&self, line: &str) {
        if self.purpose == PlanPurpose::Change {
            complain(line);
        }
    }

    fn add(&mut self, title: String, take: impl Fn(&mut Cluster, bool) -> Result<()> + 'a) {
        self.steps.push(PlanStep { titles: vec![title], take: Box::new(take) });
    }

    /// Adds a step whose request a cluster can't validate beforehand.
    pub fn add_unchecked(
        &mut self,
        titles: Vec<String>,
        take: impl Fn(&mut Cluster) -> Result<()> + 'a,
    ) {
        let take =
            move |cluster: &mut _, only_check| if only_check { Ok(()) } else { take(cluster) };
        self.steps.push(PlanStep { titles, take: Box::new(take) });
    }

    /// The settings that the cluster, a topic or a group has after the run. `old` are its present
    /// settings, and `named` are those in the file.
    fn target(
        &self,
        cluster: &mut Cluster,
        of: Of<'_>,
        old: &Settings,
        named: &Settings,
    ) -> Result<Settings> {
        // The settings that control access are planned together with the ACLs.
        let controls_access = |key: &str| of == Of::Cluster && OF_ACCESS.contains(&key);
        let mut target = old.clone();
        if self.deletes(DeletionKind::Settings) {
            target.0.retain(|key, _| {
                named.0.contains_key(key)
                    || current::is_state(key)
                    || current::is_chosen(old, key)
                    || controls_access(key)
            });
        }
        let mut changed = named.clone();
        changed.0.retain(|key, new| {
            let is_unchanged = old.0.get(key).is_some_and(|value| is_same(value, new));
            !controls_access(key) && !is_unchanged
        });
        if self.purpose == PlanPurpose::ReadBack {
            // A cluster may accept a setting that has no effect, and not store it. Such a setting
            // of the file therefore doesn't count as a change that is still missing.
            let is_unstored =
                |key: &&String| changed.0.contains_key(*key) && !old.0.contains_key(*key);
            let unstored = named.0.keys().filter(is_unstored);
            for (key, _) in settings::without_effect(cluster, of, unstored.map(String::as_str))? {
                changed.0.remove(key);
            }
        }
        target.0.extend(changed.0);
        Ok(target)
    }

    fn cluster_and_topic_settings(
        &mut self,
        cluster: &mut Cluster,
        old: &Settings,
        topics: &BTreeMap<String, DeclaredTopic>,
    ) -> Result<()> {
        let topics = topics.iter().map(|(name, topic)| (name.clone(), topic.settings.clone()));
        let before = AllSettings { cluster: old.clone(), topics: topics.collect() };
        let mut after = before.clone();
        after.cluster = self.target(cluster, Of::Cluster, old, &self.file.cluster)?;
        for (name, own) in &mut after.topics {
            *own = self.target(cluster, Of::Topic(name), own, &self.file.topics[name].settings)?;
        }
        // Only a user who changes the cluster's settings needs the right to read them.
        let started = match before.cluster == after.cluster {
            true => Settings::default(),
            false => Settings(settings::started_with(cluster)?),
        };
        for step in between(&before, &after, &started) {
            match step.topic {
                Some(name) => self.settings(|topic| Of::Topic(topic), &name, &step.old, &step.new),
                None => self.settings(|_| Of::Cluster, "", &step.old, &step.new),
            }
        }
        self.settings = [before, after];
        Ok(())
    }

    /// Adds a step that replaces the old settings of a resource by exactly the new ones, unless
    /// they are equal.
    pub fn settings(&mut self, of: fn(&str) -> Of<'_>, name: &str, old: &Settings, new: &Settings) {
        let set = new.0.iter().filter(|(key, new)| old.0.get(*key) != Some(new));
        let set = Vec::from_iter(
            set.map(|(key, value)| Setting { key: key.into(), value: value.into() }),
        );
        let unset = old.0.keys().filter(|key| !new.0.contains_key(*key));
        let unset = Vec::from_iter(unset.cloned());
        let name = name.to_owned();
        let words = Vec::from_iter(changes(&set, &unset).map(|(key, new_value)| {
            let shown = |value: Option<&str>| match value {
                Some(value) => with_unit(key, value),
                None => "the default".into(),
            };
            let old_value = old.0.get(key).map(String::as_str);
            format!("{key} from {} to {}", shown(old_value), shown(new_value))
        }));
        let whose = match of(&name) {
            _ if words.is_empty() => return,
            Of::Topic(name) => format!("topic {name}"),
            Of::Group(id) => format!("group {id}"),
            _ => "the cluster".into(),
        };
        self.add(format!("alter {whose}: {}", words.join(", ")), move |cluster, only_check| {
            settings::ask_to_alter(cluster, of(&name), changes(&set, &unset), only_check)?;
            if !only_check {
                warn_of_idle(cluster, of(&name), &set, |_| None);
            }
            Ok(())
        });
    }

    /// Checks an existing topic's replication factor against the file, and adds a step if the topic
    /// needs more partitions.
    fn partitions(
        &mut self,
        cluster: &mut Cluster,
        name: &'a str,
        old: &DeclaredTopic,
        new: &DeclaredTopic,
    ) -> Result<()> {
        // A topic may have a higher replication factor than the file says, since it gets more
        // replicas by itself when the cluster grows.
        if let (Some(has), Some(wanted)) = (old.replication_factor, new.replication_factor) {
            let is_as_created = has == wanted
                || current::replicas_for(cluster, name, wanted) == Some(has.get().into());
            ensure!(
                has > wanted || is_as_created,
                "topic {name} has replication-factor {has}, which a file can't change: run 'hutong \
                 topic move {name} --replication-factor {wanted}'"
            );
            // A cluster may give three replicas when two are asked for. That deserves no warning.
            if has < wanted || !is_as_created {
                self.warn(&format!("topic {name} keeps its replication-factor {has}"));
            }
            if old.has_more_replicas {
                self.warn(&format!("some partitions of topic {name} keep more replicas"));
            }
        }
        if let (Some(has), Some(wanted)) = (old.partitions, new.partitions) {
            let takes_letters =
                old.settings.0.get(TAKES_LETTERS).is_some_and(|value| is_same(value, "true"));
            ensure!(
                has <= wanted || takes_letters,
                "topic {name} has {has} partitions, and can't have fewer"
            );
            if has < wanted {
                let title = format!("alter topic {name}: partitions from {has} to {wanted}");
                self.add(title, move |cluster, only_check| {
                    change::ask_for_partitions(cluster, name, wanted.get().try_into()?, only_check)
                });
            }
        }
        Ok(())
    }

    fn delete_topics(&mut self, cluster: &mut Cluster) -> Result<()> {
        let spares_records = !self.deletes(DeletionKind::Topics);
        if spares_records && !self.deletes(DeletionKind::EmptyTopics) {
            return Ok(());
        }
        ensure!(!self.file.topics.is_empty(), "the file has no topic, so all would be deleted");
        // `apply` never deletes topics whose names begin with `_`, such as `_schemas`: they belong
        // to brokers and tools.
        let is_unwanted =
            |name: &str| !self.file.topics.contains_key(name) && !name.starts_with('_');
        let mut unwanted = current::topics(cluster, is_unwanted)?;
        // No file lists the topics that the cluster makes for dead letters.
        unwanted.retain(|_, topic| !current::is_automatic(&topic.settings));
        for name in unwanted.into_keys() {
            if spares_records && current::has_records(cluster, &name)? {
                self.warn(&format!(
                    "topic {name} stays although the file lacks it, since it has records"
                ));
                continue;
            }
            let records = if spares_records { ", which is empty" } else { " with all its records" };
            self.add_unchecked(vec![format!("delete topic {name}{records}")], move |cluster| {
                ensure!(
                    !spares_records || !current::has_records(cluster, &name)?,
                    "it has just got records"
                );
                let deleted =
                    change::delete(cluster, std::slice::from_ref(&name), Deletion::Usual)?;
                for (name, fate) in deleted {
                    complain(&format!("topic {name} is deleted{}", way_back(&name, fate?, false)));
                }
                Ok(())
            });
        }
        Ok(())
    }

    fn create(&mut self, name: &'a str, new: &'a DeclaredTopic) {
        let mut words = vec![format!("create topic {name}")];
        words.extend(new.partitions.map(|count| plural(count.get() as usize, "partition")));
        words.extend(new.replication_factor.map(|count| plural(count.get().into(), "replica")));
        words.extend(
            new.settings.0.iter().map(|(key, value)| format!("{key}={}", with_unit(key, value))),
        );
        self.add(words.join(", "), move |cluster, validate_only| {
            let topic = NewTopic {
                name,
                partitions: new.partitions.map(|count| count.get().try_into()).transpose()?,
                replication_factor: new.replication_factor.map(|count| count.get().into()),
                settings: new.settings.0.iter().map(|(key, value)| (&**key, &**value)).collect(),
                validate_only,
            };
            change::create(cluster, &topic)?;
            if !validate_only {
                let set =
                    new.settings.0.clone().into_iter().map(|(key, value)| Setting { key, value });
                warn_of_idle(cluster, Of::Topic(name), &Vec::from_iter(set), |_| None);
            }
            Ok(())
        });
    }

    fn groups(&mut self, cluster: &mut Cluster) -> Result<()> {
        let new = &self.file.groups;
        let none = &Settings::default();
        let mut ids = BTreeSet::from_iter(new.keys().cloned());
        if self.deletes(DeletionKind::Settings) {
            ids.extend(settings::groups(cluster)?);
        }
        let old = current::groups(cluster, ids.iter())?;
        for id in &ids {
            let old = old.get(id).unwrap_or(none);
            let new = self.target(cluster, Of::Group(id), old, new.get(id).unwrap_or(none))?;
            self.settings(|group| Of::Group(group), id, old, &new);
        }
        Ok(())
    }

    fn quotas(&mut self, cluster: &mut Cluster) -> Result<()> {
        if self.file.quotas.is_empty() && !self.deletes(DeletionKind::Quotas) {
            return Ok(());
        }
        // Each quota that the file names is removed from this copy of the cluster's quotas, so only
        // those that the file lacks remain.
        let mut old = access::quotas(cluster)?;
        let mut changes = Vec::new();
        for quota in &self.file.quotas {
            for (key, &rate) in &quota.rates {
                let old_rate = old.get_mut(&quota.entity).and_then(|rates| rates.remove(key));
                if old_rate != Some(rate) {
                    let entity = quota.entity.clone();
                    changes.push(QuotaChange { entity, key: key.clone(), rate: Some(rate) });
                }
            }
        }
        if self.deletes(DeletionKind::Quotas) {
            for (entity, rates) in old {
                for key in rates.into_keys() {
                    changes.push(QuotaChange { entity: entity.clone(), key, rate: None });
                }
            }
        }
        for QuotaChange { entity, key, rate } in changes {
            let quota = format!("quota {key} of {}", access::shown(&entity));
            let title = match rate {
                Some(rate) => format!("set {quota} to {rate}"),
                None => format!("delete {quota}"),
            };
            self.add(title, move |cluster, only_check| {
                access::alter_quotas(cluster, &entity, &[(&key, rate)], only_check)
            });
        }
        Ok(())
    }
}

/// The changes that lead from the `old` settings of a resource to its `new` ones.
fn differences<'a>(of: Of<'a>, old: &'a Settings, new: &'a Settings) -> Changes<'a> {
    let set = new.0.iter().filter(|(key, new)| old.0.get(*key) != Some(new));
    let set = set.map(|(key, value)| (key.as_str(), Some(value.as_str())));
    let unset = old.0.keys().filter(|key| !new.0.contains_key(*key));
    (of, set.chain(unset.map(|key| (key.as_str(), None))).collect())
}

/// Whether two values of a setting mean the same. A broker may write numbers, booleans and lists in
/// its own way.
pub(super) fn is_same(left: &str, right: &str) -> bool {
    let plain = |item: &str| match (item.parse::<i64>(), item.parse::<f64>()) {
        (Ok(whole), _) => whole.to_string(),
        (_, Ok(number)) => number.to_string(),
        _ => item.to_lowercase().parse::<bool>().map_or(item.to_owned(), |flag| flag.to_string()),
    };
    let items = |text: &str| BTreeSet::from_iter(text.split(',').map(str::trim).map(plain));
    // A setting's value that contains `=` is a filter or a certificate's name. It must match
    // exactly, and isn't compared as a list.
    if left.contains('=') { left == right } else { items(left) == items(right) }
}
