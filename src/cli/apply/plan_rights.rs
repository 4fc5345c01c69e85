//! Plans the steps of `hutong apply` that change users, ACLs, and the settings that turn ACLs on.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};

use super::DeletionKind;
use super::file::Settings;
use super::order::rights::{Rights, RightsChange, between};
use super::plan::{ApplyPlan, PlanPurpose, is_same};
use crate::access_settings::{ALLOW_EVERYONE, AUTHORIZER, AccessSettings, SUPER_USERS};
use crate::user::credentials;
use hutong_client::access::{self, AclsOff, Mechanisms, remove_acls};
use hutong_client::cluster::Cluster;
use hutong_client::settings::Of;
use hutong_protocol::limits::{ACL_COMPARISONS_MAX, ACLS_PER_CHANGE_MAX};
use hutong_protocol::security::acl::Acl;
use hutong_protocol::security::names::principal_of;
use hutong_protocol::security::scram::{Hash, ITERATIONS_DEFAULT};
use hutong_protocol::security::secret::Secret;

type Users = BTreeMap<String, Mechanisms>;

/// Turns the error that ACLs are off into `None`, and passes on any other result of reading ACLs.
fn unless_off(read: Result<BTreeSet<Acl>>) -> Result<Option<BTreeSet<Acl>>> {
    match read {
        Err(error) if error.is::<AclsOff>() => Ok(None),
        read => read.map(Some),
    }
}

impl<'a> ApplyPlan<'a> {
    /// Adds the steps for users and ACLs. `old` are the cluster's present settings.
    pub fn rights(&mut self, cluster: &mut Cluster, old: &Settings) -> Result<()> {
        let file = self.file;
        let is_true_before =
            |name: &str| old.0.get(name).is_some_and(|value| is_same(value, "true"));
        // If the file gives a boolean setting a value that is no boolean, that is planned as a
        // change, so that the cluster refuses it.
        let is_true_after = |name: &str| {
            let was = is_true_before(name);
            let changes =
                file.cluster.0.get(name).is_some_and(|new| !is_same(new, &was.to_string()));
            if changes { !was } else { was }
        };
        let mut before = Rights {
            is_on: is_true_before(AUTHORIZER),
            is_open: is_true_before(ALLOW_EVERYONE),
            ..Rights::default()
        };
        let mut after = Rights {
            is_on: is_true_after(AUTHORIZER),
            is_open: is_true_after(ALLOW_EVERYONE),
            ..Rights::default()
        };
        self.read_acls(cluster, &mut before, &mut after)?;
        let users = self.read_users(cluster, &mut before, &mut after)?;
        // Passwords change first, so that an old password never gets a new right. The user who runs
        // the command is changed or deleted last, since the command needs that login until its end.
        let own = cluster.user().map(str::to_owned).filter(|name| users.contains_key(name));
        for name in users.keys().filter(|name| Some(*name) != own.as_ref()) {
            self.password(cluster, name, &users[name])?;
        }
        self.super_users(old.0.get(SUPER_USERS).map_or("", String::as_str))?;
        let mut changes = between(&before, &after);
        let deletes_own_user = |change: &RightsChange| match change {
            RightsChange::DeleteUser(name) => Some(name) == own.as_ref(),
            _ => false,
        };
        // The sort is stable, so it only moves the deletion of the user who runs the command to the
        // end.
        changes.sort_by_key(deletes_own_user);
        let count = before.acls.union(&after.acls).count();
        for change in changes {
            match change {
                RightsChange::DeleteUser(name) => {
                    self.user("delete", &name, users[&name].clone(), None)
                }
                RightsChange::SwitchAcls => self.switch(AUTHORIZER, before.is_on),
                RightsChange::Add(acls) => self.add_acls(&acls),
                RightsChange::SwitchOpenness => self.switch(ALLOW_EVERYONE, before.is_open),
                RightsChange::Remove(acls) => self.remove_acls(&acls, count),
                RightsChange::CreateUser(name) => {
                    let password = file.users[&name].password.as_ref();
                    ensure!(password.is_some(), "user {name} is new, and needs a password-file");
                    self.user("create", &name, Mechanisms::new(), password);
                }
            }
        }
        if let Some(name) = own {
            self.password(cluster, &name, &users[&name])?;
        }
        Ok(())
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
        after.acls.extend(self.file.acls.iter().flat_map(|table| table.0.clone()));
        if after.acls.is_empty() && !self.deletes(DeletionKind::Acls) {
            return Ok(());
        }
        let mut old = unless_off(access::acls(cluster, None, None))?;
        let wanted_on = self.file.cluster.0.get(AUTHORIZER).map(|value| is_same(value, "true"));
        if !wanted_on.unwrap_or(old.is_some()) {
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
        if !self.deletes(DeletionKind::Acls) {
            after.acls.extend(before.acls.iter().cloned());
        }
        Ok(())
    }

    fn add_acls(&mut self, acls: &[Acl]) {
        for chunk in acls.chunks(ACLS_PER_CHANGE_MAX).map(<[Acl]>::to_vec) {
            let titles = chunk.iter().map(|acl| format!("add ACL '{acl}'")).collect();
            self.add_unchecked(titles, move |cluster| {
                access::store_acls(cluster, &chunk)?.into_iter().collect()
            });
        }
    }

    /// Adds the steps that delete ACLs. The cluster may compare each deleted ACL with all `count`
    /// ACLs that it has, and limits the comparisons of one request, so a request may hold only a
    /// few.
    fn remove_acls(&mut self, acls: &[Acl], count: usize) {
        let at_once = (ACL_COMPARISONS_MAX / count).clamp(1, ACLS_PER_CHANGE_MAX);
        for chunk in acls.chunks(at_once).map(<[Acl]>::to_vec) {
            let titles = chunk.iter().map(|acl| format!("delete ACL '{acl}'")).collect();
            self.add_unchecked(titles, move |cluster| {
                remove_acls(cluster, &Vec::from_iter(&chunk))?.into_iter().collect()
            });
        }
    }

    /// Adds a step for the file's new super users. No super user is removed, so that a mistake in
    /// the file can't lock the administrators out.
    fn super_users(&mut self, old: &str) -> Result<()> {
        let Some(new) = self.file.cluster.0.get(SUPER_USERS) else { return Ok(()) };
        ensure!(
            !new.replace(' ', "").contains(",User:"),
            "{SUPER_USERS} needs semicolons between its principals"
        );
        let as_settings = |list: &str| {
            let all =
                BTreeSet::from_iter(list.split(';').map(str::trim).filter(|name| !name.is_empty()));
            Settings([(SUPER_USERS.into(), Vec::from_iter(all).join(";"))].into())
        };
        let both = as_settings(&format!("{old};{new}"));
        if both != as_settings(new) {
            self.warn(
                "super users that the file lacks stay, until 'hutong user super NAME --undo'",
            );
        }
        self.settings(|_| Of::Cluster, "", &as_settings(old), &both);
        Ok(())
    }

    fn read_users(
        &self,
        cluster: &mut Cluster,
        before: &mut Rights,
        after: &mut Rights,
    ) -> Result<Users> {
        if self.file.users.is_empty() && !self.deletes(DeletionKind::Users) {
            return Ok(Users::new());
        }
        let users = access::users(cluster, None)?;
        before.users.extend(users.keys().cloned());
        after.users = before.users.clone();
        if self.deletes(DeletionKind::Users) {
            let access = AccessSettings::read(cluster)?;
            let promoted = self.file.cluster.0.get(SUPER_USERS).cloned();
            let promoted = AccessSettings([(SUPER_USERS.into(), promoted)].into());
            after.users.retain(|name| {
                [&access, &promoted].iter().any(|settings| settings.is_super(&principal_of(name)))
            });
        }
        after.users.extend(self.file.users.keys().cloned());
        Ok(users)
    }

    /// Adds a step that sets a user's password, unless a login shows that the user already has the
    /// file's password for both SCRAM mechanisms.
    fn password(&mut self, cluster: &Cluster, name: &str, has: &Mechanisms) -> Result<()> {
        let password = self.file.users.get(name).and_then(|user| user.password.as_ref());
        let Some(password) = password else { return Ok(()) };
        let is_set = has.len() == Hash::ALL.len()
            && (self.purpose == PlanPurpose::ReadBack
                || cluster.takes_password(name, password)? == Some(true));
        if !is_set {
            self.user("set the password of", name, has.clone(), Some(password));
        }
        Ok(())
    }

    /// Adds a step that gives a user this password, or that deletes the user if `password` is
    /// `None`.
    fn user(&mut self, verb: &str, name: &str, before: Mechanisms, password: Option<&'a Secret>) {
        let iterations = before.values().copied().max().unwrap_or(ITERATIONS_DEFAULT);
        let after = password.map(|_| Mechanisms::from(Hash::ALL.map(|hash| (hash, iterations))));
        let after = after.unwrap_or_default();
        let name = name.to_owned();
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
