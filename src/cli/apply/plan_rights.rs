//! The steps of a plan that change users, ACLs, and the settings that make ACLs count.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};

use super::Kind;
use super::file::Settings;
use super::order::rights::{Change, Rights, between};
use super::plan::{Plan, Purpose, is_same};
use crate::cli::access_settings::{ALLOW_EVERYONE, AUTHORIZER, AccessSettings, SUPER_USERS};
use crate::cli::acl::remove_acls;
use crate::cli::user::credentials;
use hutong_client::access::{self, AclsOff, Mechanisms};
use hutong_client::cluster::Cluster;
use hutong_client::settings::Of;
use hutong_protocol::limits::{ACL_COMPARISONS_MAX, ACLS_PER_CHANGE_MAX};
use hutong_protocol::security::acl::Acl;
use hutong_protocol::security::names::principal_of;
use hutong_protocol::security::scram::{Hash, ITERATIONS_DEFAULT};
use hutong_protocol::security::secret::Secret;

type Users = BTreeMap<String, Mechanisms>;

/// `None` if ACLs are off.
fn unless_off(read: Result<BTreeSet<Acl>>) -> Result<Option<BTreeSet<Acl>>> {
    match read {
        Err(error) if error.is::<AclsOff>() => Ok(None),
        read => read.map(Some),
    }
}

impl<'a> Plan<'a> {
    /// `old` are the cluster's settings.
    pub fn rights(&mut self, cluster: &mut Cluster, old: &Settings) -> Result<()> {
        let (file, mut before, mut after) = (self.file, Rights::default(), Rights::default());
        // A value that is no boolean counts as a change, which the cluster then refuses.
        let switch = |name: &str| {
            let was = old.0.get(name).is_some_and(|value| is_same(value, "true"));
            let changes =
                file.cluster.0.get(name).is_some_and(|new| !is_same(new, &was.to_string()));
            (was, was != changes)
        };
        (before.is_on, after.is_on) = switch(AUTHORIZER);
        (before.is_open, after.is_open) = switch(ALLOW_EVERYONE);
        self.read_acls(cluster, &mut before, &mut after)?;
        let users = self.read_users(cluster, &mut before, &mut after)?;
        // An old password must get no new right. But the command needs its own until the end.
        let own = cluster.user().map(str::to_owned).filter(|name| users.contains_key(name));
        for name in users.keys().filter(|name| Some(*name) != own.as_ref()) {
            self.password(cluster, name, &users[name])?;
        }
        self.super_users(old.0.get(SUPER_USERS).map_or("", String::as_str))?;
        let mut changes = between(&before, &after);
        changes
            .sort_by_key(|it| matches!(it, Change::DeleteUser(name) if Some(name) == own.as_ref()));
        let count = before.acls.union(&after.acls).count();
        for change in changes {
            match change {
                Change::DeleteUser(name) => self.user("delete", &name, users[&name].clone(), None),
                Change::SwitchAcls => self.switch(AUTHORIZER, before.is_on),
                Change::Add(acls) => self.add_acls(&acls),
                Change::SwitchOpenness => self.switch(ALLOW_EVERYONE, before.is_open),
                Change::Remove(acls) => self.remove_acls(&acls, count),
                Change::CreateUser(name) => {
                    let password = file.users[&name].password.as_ref();
                    ensure!(password.is_some(), "user {name} is new, and needs a password-file");
                    self.user("create", &name, Mechanisms::new(), password);
                }
            }
        }
        own.map_or(Ok(()), |name| self.password(cluster, &name, &users[&name]))
    }

    fn switch(&mut self, name: &str, was: bool) {
        let [old, new] = [was.to_string(), self.file.cluster.0[name].clone()]
            .map(|value| Settings([(name.into(), value)].into()));
        self.settings(|_| Of::Cluster, "", &old, &new);
    }

    fn read_acls(
        &mut self,
        cluster: &mut Cluster,
        before: &mut Rights,
        after: &mut Rights,
    ) -> Result<()> {
        after.acls.extend(self.file.acls.iter().flat_map(|it| it.0.clone()));
        if after.acls.is_empty() && !self.deletes(Kind::Acls) {
            return Ok(());
        }
        let mut old = unless_off(access::acls(cluster, None, None))?;
        let turned = self.file.cluster.0.get(AUTHORIZER).map(|it| is_same(it, "true"));
        if !turned.unwrap_or(old.is_some()) {
            ensure!(
                after.acls.is_empty(),
                "the file has ACLs, so write {AUTHORIZER} = true in [cluster]"
            );
            return Ok(());
        } else if old.is_none() {
            old = unless_off(access::stored_acls(cluster))?;
        }
        if old.is_none() {
            self.warn("the ACLs can't be read while they are off, so they are turned on first");
            self.switch(AUTHORIZER, std::mem::replace(&mut before.is_on, true));
        }
        before.acls = old.unwrap_or_default();
        after.acls.extend(before.acls.iter().filter(|_| !self.deletes(Kind::Acls)).cloned());
        Ok(())
    }

    fn add_acls(&mut self, acls: &[Acl]) {
        for some in acls.chunks(ACLS_PER_CHANGE_MAX).map(<[Acl]>::to_vec) {
            let titles = some.iter().map(|acl| format!("add ACL '{acl}'")).collect();
            self.add_unchecked(titles, move |cluster| {
                access::store_acls(cluster, &some)?.into_iter().collect()
            });
        }
    }

    /// The cluster may compare each with all `count` that it has.
    fn remove_acls(&mut self, acls: &[Acl], count: usize) {
        let at_once = (ACL_COMPARISONS_MAX / count).clamp(1, ACLS_PER_CHANGE_MAX);
        for some in acls.chunks(at_once).map(<[Acl]>::to_vec) {
            let titles = some.iter().map(|acl| format!("delete ACL '{acl}'")).collect();
            self.add_unchecked(titles, move |cluster| {
                remove_acls(cluster, &Vec::from_iter(&some))?.into_iter().collect()
            });
        }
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
            self.warn(
                "super users that the file lacks stay, until 'hutong user super NAME --undo'",
            );
        }
        self.settings(|_| Of::Cluster, "", &of(old), &both);
        Ok(())
    }

    fn read_users(
        &self,
        cluster: &mut Cluster,
        before: &mut Rights,
        after: &mut Rights,
    ) -> Result<Users> {
        if self.file.users.is_empty() && !self.deletes(Kind::Users) {
            return Ok(Users::new());
        }
        let users = access::users(cluster, None)?;
        before.users.extend(users.keys().cloned());
        after.users = before.users.clone();
        if self.deletes(Kind::Users) {
            let access = AccessSettings::read(cluster)?;
            let promoted = self.file.cluster.0.get(SUPER_USERS).cloned();
            let promoted = AccessSettings([(SUPER_USERS.into(), promoted)].into());
            after.users.retain(|name| {
                [&access, &promoted].iter().any(|it| it.is_super(&principal_of(name)))
            });
        }
        after.users.extend(self.file.users.keys().cloned());
        Ok(users)
    }

    /// Sets the file's password, unless a login shows that the user has it for both mechanisms.
    fn password(&mut self, cluster: &Cluster, name: &str, has: &Mechanisms) -> Result<()> {
        let password = self.file.users.get(name).and_then(|user| user.password.as_ref());
        let Some(password) = password else { return Ok(()) };
        let is_set = has.len() == Hash::ALL.len()
            && (self.purpose == Purpose::ReadBack
                || cluster.takes_password(name, password)? == Some(true));
        if !is_set {
            self.user("set the password of", name, has.clone(), Some(password));
        }
        Ok(())
    }

    /// Gives a user this password, or deletes it.
    fn user(&mut self, verb: &str, name: &str, before: Mechanisms, password: Option<&'a Secret>) {
        let iterations = before.values().copied().max().unwrap_or(ITERATIONS_DEFAULT);
        let after = password.map(|_| Mechanisms::from(Hash::ALL.map(|hash| (hash, iterations))));
        let (name, after) = (name.to_owned(), after.unwrap_or_default());
        self.add_unchecked(vec![format!("{verb} user {name}")], move |cluster| {
            credentials::replace(
                cluster,
                &name,
                &before,
                &after,
                password.unwrap_or(&Secret::default()),
            )
        });
    }
}
