//! The steps that lead a cluster to what a file says.
//!
//! Only the kinds that the file has, or that are deleted, are read. So a file of topics needs no
//! rights on the cluster.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};

use super::file::{File, Settings, Topic, with_unit};
use super::order::settings::{AllSettings, between};
use super::{Kind, current};
use crate::cli::access_settings::{ALLOW_EVERYONE, AUTHORIZER, SUPER_USERS};
use crate::cli::complain;
use crate::cli::output::plural;
use crate::cli::settings::{Setting, changes, warn_of_idle};
use hutong_client::access;
use hutong_client::cluster::Cluster;
use hutong_client::settings::{self, Of};
use hutong_client::topic::change::{self, NewTopic};

/// A cluster takes these settings only apart from others. They are never deleted, because that
/// would open the cluster, or lock its administrators out.
const OF_ACCESS: [&str; 3] = [ALLOW_EVERYONE, AUTHORIZER, SUPER_USERS];

/// A topic with this setting gets more partitions by itself.
const TAKES_LETTERS: &str = "errors.deadletterqueue.group.enable";

/// Makes a change. With `true`, it only fails if the cluster would refuse.
type Take<'a> = Box<dyn Fn(&mut Cluster, bool) -> Result<()> + 'a>;

/// Changes that are made together.
pub struct Step<'a> {
    /// One for each change. It begins with a verb.
    pub titles: Vec<String>,
    pub take: Take<'a>,
}

/// Why a plan is made.
#[derive(Clone, Copy, PartialEq)]
pub enum Purpose {
    Change,
    /// To see that nothing is left. It leaves out what no cluster tells, such as passwords.
    ReadBack,
}

pub(super) struct Plan<'a> {
    pub file: &'a File,
    delete: &'a [Kind],
    pub purpose: Purpose,
    pub steps: Vec<Step<'a>>,
}

/// All steps in their order, from the state that an up-to-date node has.
pub(super) fn steps<'a>(
    cluster: &mut Cluster,
    file: &'a File,
    delete: &'a [Kind],
    purpose: Purpose,
) -> Result<Vec<Step<'a>>> {
    cluster.turn_to_up_to_date()?;
    let mut plan = Plan { file, delete, purpose, steps: Vec::new() };
    let is_used = !file.cluster.0.is_empty() || plan.deletes(Kind::Settings);
    let old = if is_used { current::cluster(cluster)? } else { Settings::default() };
    let topics = current::topics(cluster, |name| file.topics.contains_key(name))?;
    for (name, new) in &file.topics {
        topics.get(name).map_or(Ok(()), |old| plan.partitions(cluster, name, old, new))?;
    }
    plan.cluster_and_topic_settings(cluster, &old, &topics)?;
    for (name, new) in file.topics.iter().filter(|(name, _)| !topics.contains_key(*name)) {
        plan.create(name, new);
    }
    plan.delete_topics(cluster)?;
    plan.groups(cluster)?;
    plan.quotas(cluster)?;
    plan.rights(cluster, &old)?;
    Ok(plan.steps)
}

impl<'a> Plan<'a> {
    pub fn deletes(&self, kind: Kind) -> bool {
        self.delete.contains(&kind)
    }

    pub fn warn(&self, line: &str) {
        if self.purpose == Purpose::Change {
            complain(line);
        }
    }

    fn add(&mut self, title: String, take: impl Fn(&mut Cluster, bool) -> Result<()> + 'a) {
        self.steps.push(Step { titles: vec![title], take: Box::new(take) });
    }

    /// For a request that a cluster can't check beforehand.
    pub fn add_unchecked(
        &mut self,
        titles: Vec<String>,
        take: impl Fn(&mut Cluster) -> Result<()> + 'a,
    ) {
        let take =
            move |cluster: &mut _, only_check| if only_check { Ok(()) } else { take(cluster) };
        self.steps.push(Step { titles, take: Box::new(take) });
    }

    /// The settings that something has in the end, if the file names these.
    fn target(
        &self,
        cluster: &mut Cluster,
        of: Of<'_>,
        old: &Settings,
        named: &Settings,
    ) -> Result<Settings> {
        let is_apart = |key: &str| of == Of::Cluster && OF_ACCESS.contains(&key);
        let (mut target, mut changed) = (old.clone(), named.clone());
        target.0.retain(|key, _| {
            !self.deletes(Kind::Settings)
                || named.0.contains_key(key)
                || current::is_state(key)
                || is_apart(key)
        });
        changed.0.retain(|key, new| {
            !is_apart(key) && !old.0.get(key).is_some_and(|it| is_same(it, new))
        });
        if self.purpose == Purpose::ReadBack {
            // A cluster may not store a setting that has no effect.
            let unstored = named
                .0
                .keys()
                .filter(|key| changed.0.contains_key(*key) && !old.0.contains_key(*key));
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
        topics: &BTreeMap<String, Topic>,
    ) -> Result<()> {
        let topics = topics.iter().map(|(name, topic)| (name.clone(), topic.settings.clone()));
        let before = AllSettings { cluster: old.clone(), topics: topics.collect() };
        let mut after = before.clone();
        after.cluster = self.target(cluster, Of::Cluster, old, &self.file.cluster)?;
        for (name, own) in &mut after.topics {
            *own = self.target(cluster, Of::Topic(name), own, &self.file.topics[name].settings)?;
        }
        for step in between(&before, &after) {
            match step.topic {
                Some(name) => self.settings(|it| Of::Topic(it), &name, &step.old, &step.new),
                None => self.settings(|_| Of::Cluster, "", &step.old, &step.new),
            }
        }
        Ok(())
    }

    /// Replaces the old settings by exactly the new ones.
    pub fn settings(&mut self, of: fn(&str) -> Of<'_>, name: &str, old: &Settings, new: &Settings) {
        let set = new.0.iter().filter(|(key, new)| old.0.get(*key) != Some(new));
        let set = Vec::from_iter(
            set.map(|(key, value)| Setting { key: key.into(), value: value.into() }),
        );
        let unset = old.0.keys().filter(|key| !new.0.contains_key(*key));
        let (unset, name) = (Vec::from_iter(unset.cloned()), name.to_owned());
        let words = Vec::from_iter(changes(&set, &unset).map(|(key, new)| {
            let shown = |it: Option<&str>| it.map_or("the default".into(), |it| with_unit(key, it));
            format!("{key} from {} to {}", shown(old.0.get(key).map(|it| &**it)), shown(new))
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

    /// Checks the replicas of a topic, and adds partitions to it.
    fn partitions(
        &mut self,
        cluster: &mut Cluster,
        name: &'a str,
        old: &Topic,
        new: &Topic,
    ) -> Result<()> {
        // A topic gets more replicas by itself when the cluster grows.
        if let (Some(has), Some(wanted)) = (old.replication_factor, new.replication_factor) {
            let is_as_created = has == wanted
                || current::replicas_for(cluster, name, wanted) == Some(has.get().into());
            ensure!(
                has > wanted || is_as_created,
                "topic {name} has replication-factor {has}, which can't change"
            );
            // A third replica for two that were asked for is what the file means.
            if has < wanted || !is_as_created {
                self.warn(&format!("topic {name} keeps its replication-factor {has}"));
            }
        }
        if let (Some(has), Some(wanted)) = (old.partitions, new.partitions) {
            ensure!(
                has <= wanted
                    || old.settings.0.get(TAKES_LETTERS).is_some_and(|it| is_same(it, "true")),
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
        let spares_records = !self.deletes(Kind::Topics);
        if spares_records && !self.deletes(Kind::EmptyTopics) {
            return Ok(());
        }
        ensure!(!self.file.topics.is_empty(), "the file has no topic, so all would be deleted");
        // Such names belong to brokers and tools, as `_schemas` does.
        let goes = |name: &str| !self.file.topics.contains_key(name) && !name.starts_with('_');
        for name in current::topics(cluster, goes)?.into_keys() {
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
                change::delete(cluster, std::slice::from_ref(&name))?
                    .into_iter()
                    .try_for_each(|it| it.1)
            });
        }
        Ok(())
    }

    fn create(&mut self, name: &'a str, new: &'a Topic) {
        let mut words = vec![format!("create topic {name}")];
        words.extend(new.partitions.map(|it| plural(it.get() as usize, "partition")));
        words.extend(new.replication_factor.map(|it| plural(it.get().into(), "replica")));
        words
            .extend(new.settings.0.iter().map(|(key, it)| format!("{key}={}", with_unit(key, it))));
        self.add(words.join(", "), move |cluster, validate_only| {
            let topic = NewTopic {
                name,
                partitions: new.partitions.map(|it| it.get().try_into()).transpose()?,
                replication_factor: new.replication_factor.map(|it| it.get().into()),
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
        let (new, none) = (&self.file.groups, &Settings::default());
        let mut ids = BTreeSet::from_iter(new.keys().cloned());
        if self.deletes(Kind::Settings) {
            ids.extend(settings::groups(cluster)?);
        }
        let old = current::groups(cluster, ids.iter())?;
        for id in &ids {
            let old = old.get(id).unwrap_or(none);
            let new = self.target(cluster, Of::Group(id), old, new.get(id).unwrap_or(none))?;
            self.settings(|it| Of::Group(it), id, old, &new);
        }
        Ok(())
    }

    fn quotas(&mut self, cluster: &mut Cluster) -> Result<()> {
        if self.file.quotas.is_empty() && !self.deletes(Kind::Quotas) {
            return Ok(());
        }
        let (mut old, mut all) = (access::quotas(cluster)?, Vec::new());
        for quota in &self.file.quotas {
            for (key, &rate) in &quota.rates {
                if old.get_mut(&quota.entity).and_then(|it| it.remove(key)) != Some(rate) {
                    all.push((quota.entity.clone(), key.clone(), Some(rate)));
                }
            }
        }
        for (entity, rates) in old.into_iter().filter(|_| self.deletes(Kind::Quotas)) {
            all.extend(rates.into_keys().map(|key| (entity.clone(), key, None)));
        }
        for (entity, key, rate) in all {
            let quota = format!("quota {key} of {}", access::shown(&entity));
            let title = rate.map_or(format!("delete {quota}"), |it| format!("set {quota} to {it}"));
            self.add(title, move |cluster, only_check| {
                access::alter_quotas(cluster, &entity, &[(&key, rate)], only_check)
            });
        }
        Ok(())
    }
}

/// Whether two values mean the same. A broker may write numbers and lists in its own way.
pub(super) fn is_same(a: &str, b: &str) -> bool {
    let plain = |item: &str| match (item.parse::<i64>(), item.parse::<f64>()) {
        (Ok(whole), _) => whole.to_string(),
        (_, Ok(number)) => number.to_string(),
        _ => item.to_lowercase().parse::<bool>().map_or(item.to_owned(), |it| it.to_string()),
    };
    let items = |text: &str| BTreeSet::from_iter(text.split(',').map(str::trim).map(plain));
    // A filter and a certificate's name count letter for letter.
    if a.contains('=') { a == b } else { items(a) == items(b) }
}
