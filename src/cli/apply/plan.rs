//! The steps that lead a cluster to what a file says.
//!
//! Only the kinds that the file has, or that are deleted, are read. So a file of topics needs no
//! rights on the cluster.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, bail, ensure};

use super::file::{File, Settings, Topic, with_unit};
use super::{Kind, current};
use crate::cli::access_settings::{ALLOW_EVERYONE, AUTHORIZER, AccessSettings, SUPER_USERS};
use crate::cli::acl::remove_acls;
use crate::cli::complain;
use crate::cli::output::plural;
use crate::cli::settings::{Setting, changes, warn_of_idle};
use crate::cli::user::credentials;
use hutong_client::access::{self, AclsOff, Mechanisms};
use hutong_client::cluster::Cluster;
use hutong_client::settings::{self, Of};
use hutong_client::topic::change::{self, NewTopic};
use hutong_protocol::security::acl::Permission;
use hutong_protocol::security::names::principal_of;
use hutong_protocol::security::scram::{Hash, ITERATIONS_DEFAULT};
use hutong_protocol::security::secret::Secret;

/// A cluster takes these settings only apart from others. They are never deleted, because that
/// would open the cluster, or lock its administrators out.
const OF_ACCESS: [&str; 3] = [ALLOW_EVERYONE, AUTHORIZER, SUPER_USERS];

/// A topic with this setting gets more partitions by itself.
const TAKES_LETTERS: &str = "errors.deadletterqueue.group.enable";

/// Makes a change. With `true`, it only fails if the cluster would refuse.
type Take<'a> = Box<dyn Fn(&mut Cluster, bool) -> Result<()> + 'a>;

/// One change.
pub struct Step<'a> {
    /// It begins with a verb.
    pub title: String,
    pub take: Take<'a>,
}

struct Plan<'a> {
    file: &'a File,
    delete: &'a [Kind],
    steps: Vec<Step<'a>>,
}

/// All steps in their order.
pub(super) fn steps<'a>(
    cluster: &mut Cluster,
    file: &'a File,
    delete: &'a [Kind],
) -> Result<Vec<Step<'a>>> {
    let mut plan = Plan { file, delete, steps: Vec::new() };
    let is_used = !file.cluster.0.is_empty() || plan.deletes(Kind::Settings);
    let mut old = if is_used { current::cluster(cluster)? } else { Settings::default() };
    // A cluster doesn't tell that these were set to their defaults.
    for (name, default) in OF_ACCESS.into_iter().zip(["false", "false", ""]) {
        old.0.entry(name.into()).or_insert(default.into());
    }
    let of_cluster = |plan: &mut Plan<'a>, is_next: fn(&str) -> bool| {
        let [mut old, mut new] = [old.clone(), file.cluster.clone()];
        old.0.retain(|name, _| is_next(name));
        new.0.retain(|name, _| is_next(name));
        plan.settings(|_| Of::Cluster, "", &old, &new);
    };
    // A topic must have its own retention before a shorter default could delete its records. And it
    // must keep that until a longer default is there.
    let topics = current::topics(cluster, |name| file.topics.contains_key(name))?;
    for (name, new) in &file.topics {
        topics.get(name).map_or(Ok(()), |old| plan.alter(name, old, new))?;
    }
    of_cluster(&mut plan, |name| !OF_ACCESS.contains(&name));
    plan.topics(cluster, topics)?;
    plan.groups(cluster)?;
    plan.quotas(cluster)?;
    of_cluster(&mut plan, |name| name == AUTHORIZER || name == ALLOW_EVERYONE);
    plan.acls(cluster)?;
    plan.super_users(&old.0[SUPER_USERS])?;
    // This may change the command's own password.
    plan.users(cluster)?;
    Ok(plan.steps)
}

impl<'a> Plan<'a> {
    fn deletes(&self, kind: Kind) -> bool {
        self.delete.contains(&kind)
    }

    fn add(&mut self, title: String, take: impl Fn(&mut Cluster, bool) -> Result<()> + 'a) {
        self.steps.push(Step { title, take: Box::new(take) });
    }

    /// For a request that a cluster can't check beforehand.
    fn add_unchecked(&mut self, title: String, take: impl Fn(&mut Cluster) -> Result<()> + 'a) {
        self.add(title, move |cluster, only_check| if only_check { Ok(()) } else { take(cluster) });
    }

    fn settings(&mut self, of: fn(&str) -> Of<'_>, name: &str, old: &Settings, new: &Settings) {
        let set =
            new.0.iter().filter(|(key, new)| !old.0.get(*key).is_some_and(|it| is_same(it, new)));
        let set = Vec::from_iter(
            set.map(|(key, value)| Setting { key: key.into(), value: value.into() }),
        );
        let stays = |key: &str| {
            new.0.contains_key(key) || current::is_state(key) || OF_ACCESS.contains(&key)
        };
        let unset = old.0.keys().filter(|key| self.deletes(Kind::Settings) && !stays(key));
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

    /// Adds partitions and settings to a topic.
    fn alter(&mut self, name: &'a str, old: &Topic, new: &Topic) -> Result<()> {
        if let (Some(has), Some(wanted)) = (old.replication_factor, new.replication_factor) {
            ensure!(has == wanted, "topic {name} has replication-factor {has}, which can't change");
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
        let both =
            Settings(old.settings.0.clone().into_iter().chain(new.settings.0.clone()).collect());
        self.settings(|it| Of::Topic(it), name, &old.settings, &both);
        Ok(())
    }

    /// Creates and deletes topics, and deletes the settings of those that were altered.
    fn topics(
        &mut self,
        cluster: &mut Cluster,
        mut altered: BTreeMap<String, Topic>,
    ) -> Result<()> {
        for (name, new) in &self.file.topics {
            match altered.remove(name) {
                Some(Topic { mut settings, .. }) => {
                    settings.0.extend(new.settings.0.clone());
                    self.settings(|it| Of::Topic(it), name, &settings, &new.settings);
                }
                None => self.create(name, new),
            }
        }
        if !self.deletes(Kind::Topics) {
            return Ok(());
        }
        ensure!(!self.file.topics.is_empty(), "the file has no topic, so all would be deleted");
        // Such names belong to brokers and tools, as `_schemas` does.
        let goes = |name: &str| !self.file.topics.contains_key(name) && !name.starts_with('_');
        for name in current::topics(cluster, goes)?.into_keys() {
            self.add_unchecked(
                format!("delete topic {name} with all its records"),
                move |cluster| {
                    change::delete(cluster, std::slice::from_ref(&name))?
                        .into_iter()
                        .try_for_each(|it| it.1)
                },
            );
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
            self.settings(
                |it| Of::Group(it),
                id,
                old.get(id).unwrap_or(none),
                new.get(id).unwrap_or(none),
            );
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

    fn acls(&mut self, cluster: &mut Cluster) -> Result<()> {
        let new = BTreeSet::from_iter(self.file.acls.iter().flat_map(|it| it.0.clone()));
        if new.is_empty() && !self.deletes(Kind::Acls) {
            return Ok(());
        }
        let turned = self.file.cluster.0.get(AUTHORIZER).map(|it| is_same(it, "true"));
        let old = match access::acls(cluster, None, None) {
            Err(error) if error.is::<AclsOff>() => None,
            old => Some(old?),
        };
        if !turned.unwrap_or(old.is_some()) {
            ensure!(new.is_empty(), "the file has ACLs, so write {AUTHORIZER} = true in [cluster]");
            return Ok(());
        } else if old.is_none() && self.deletes(Kind::Acls) {
            complain("ACLs can't be read while they are off, so only the next run deletes any");
        }
        let old = old.unwrap_or_default();
        let gone = old.difference(&new).filter(|_| self.deletes(Kind::Acls));
        let mut all = Vec::from_iter(
            new.difference(&old).chain(gone).map(|it| (new.contains(it), it.clone())),
        );
        // A denial comes first and goes last, so that nobody gets past it meanwhile.
        all.sort_by_key(|(is_new, acl)| (!is_new, *is_new != (acl.permission == Permission::Deny)));
        for (is_new, acl) in all {
            let verb = if is_new { "add" } else { "delete" };
            self.add_unchecked(format!("{verb} ACL '{acl}'"), move |cluster| match is_new {
                true => access::add_acls(cluster, std::slice::from_ref(&acl))?.remove(0),
                false => remove_acls(cluster, &[&acl])?.remove(0),
            });
        }
        Ok(())
    }

    /// Only adds super users, so that no slip locks the administrators out.
    fn super_users(&mut self, old: &str) -> Result<()> {
        let Some(new) = self.file.cluster.0.get(SUPER_USERS) else { return Ok(()) };
        ensure!(
            !new.replace(' ', "").contains(",User:"),
            "{SUPER_USERS} needs semicolons between its principals"
        );
        let of = |list: &str| {
            let all =
                BTreeSet::from_iter(list.split(';').map(str::trim).filter(|it| !it.is_empty()));
            Settings([(SUPER_USERS.into(), Vec::from_iter(all).join(";"))].into())
        };
        let both = of(&format!("{old};{new}"));
        if both != of(new) {
            complain("super users that the file lacks stay, until 'hutong user super NAME --undo'");
        }
        self.settings(|_| Of::Cluster, "", &of(old), &both);
        Ok(())
    }

    fn users(&mut self, cluster: &mut Cluster) -> Result<()> {
        if self.file.users.is_empty() && !self.deletes(Kind::Users) {
            return Ok(());
        }
        let mut old = access::users(cluster, None)?;
        for (name, user) in &self.file.users {
            let (verb, before, password) = match (old.remove(name), &user.password) {
                (None, None) => bail!("user {name} is new, and needs a password-file"),
                (Some(_), None) => continue,
                (None, Some(password)) => ("create", Mechanisms::new(), password),
                (Some(before), Some(password)) => match cluster.takes_password(name, password)? {
                    Some(false) => ("set the password of", before, password),
                    Some(true) => continue,
                    None => {
                        complain(&format!(
                            "user {name} keeps its password: log in with one to check it"
                        ));
                        continue;
                    }
                },
            };
            let iterations = before.values().copied().max().unwrap_or(ITERATIONS_DEFAULT);
            let after = Mechanisms::from(Hash::ALL.map(|hash| (hash, iterations)));
            self.add_unchecked(format!("{verb} user {name}"), move |cluster| {
                credentials::replace(cluster, name, &before, &after, password)
            });
        }
        if self.deletes(Kind::Users) {
            let access = AccessSettings::read(cluster)?;
            let promoted = self.file.cluster.0.get(SUPER_USERS).cloned();
            let promoted = AccessSettings([(SUPER_USERS.into(), promoted)].into());
            let stays =
                |principal: &str| access.is_super(principal) || promoted.is_super(principal);
            for (name, before) in old.into_iter().filter(|it| !stays(&principal_of(&it.0))) {
                self.add_unchecked(format!("delete user {name}"), move |cluster| {
                    credentials::replace(
                        cluster,
                        &name,
                        &before,
                        &Mechanisms::new(),
                        &Secret::default(),
                    )
                });
            }
        }
        Ok(())
    }
}

/// Whether two values mean the same. A broker may write numbers and lists in its own way.
fn is_same(a: &str, b: &str) -> bool {
    let plain = |item: &str| match (item.parse::<i64>(), item.parse::<f64>()) {
        (Ok(whole), _) => whole.to_string(),
        (_, Ok(number)) => number.to_string(),
        _ => item.to_lowercase().parse::<bool>().map_or(item.to_owned(), |it| it.to_string()),
    };
    let items = |text: &str| BTreeSet::from_iter(text.split(',').map(str::trim).map(plain));
    // A filter and a certificate's name count letter for letter.
    if a.contains('=') { a == b } else { items(a) == items(b) }
}
