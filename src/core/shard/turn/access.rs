//! Names the author of each change for the audit log, and orders the work on users, ACLs and
//! quotas.

use crate::metadata::Command;
use crate::shard::Shard;
use crate::shard::boundary::state::State;
use crate::shard::clients::access::Client;
use crate::shard::cluster::catalog_control::CommandWaiter;
use hutong_protocol::model::ids::{ConnectionId, ListenerId};
use hutong_protocol::model::time::{Now, Time};

impl Shard {
    /// Runs `work`. The audit log names the client of `connection` for the changes that it makes.
    pub(crate) fn on_behalf_of(
        &mut self,
        connection: ConnectionId,
        now: Now,
        work: impl FnOnce(&mut Self),
    ) {
        let client = match self.config.access.audit {
            true => self.clients.sessions.client(connection).cloned(),
            false => None,
        };
        self.with_author(client.as_deref(), now, work);
    }

    fn with_author(&mut self, author: Option<&Client>, now: Now, work: impl FnOnce(&mut Self)) {
        self.cluster.control.changes.author =
            author.map(|client| self.login(now).audit.event("change", client, ""));
        work(self);
        self.cluster.control.changes.author = None;
    }

    /// Proposes a catalog command on behalf of one of the node's options. The audit log names the
    /// option as the command's author.
    pub(super) fn propose_for_option(
        &mut self,
        option: &str,
        command: Command,
        waiter: CommandWaiter,
        now: Now,
    ) {
        let principal = option.into();
        let operator = Client { principal, host: String::new(), listener: ListenerId(0) };
        self.with_author(self.config.access.audit.then_some(&operator), now, |shard| {
            shard.cluster.control.propose(
                command,
                waiter,
                &shard.cluster.view,
                &mut shard.groups,
                &mut shard.outputs,
            );
        });
        self.again = true;
    }

    /// Runs the pending work on sessions, quotas and the audit log, if there is any.
    #[inline]
    pub(crate) fn poll_access(&mut self, now: Now) {
        let is_idle = self.clients.access.followed
            == Some(self.cluster.control.catalog.access().version)
            && self.config.access.first_user.is_none()
            && !self.clients.sessions.has_denials()
            && !self.cluster.control.changes.has_done();
        self.clients.access.deadline = self.clients.next_access_deadline();
        let is_due = |at: Time| at <= now.time || self.state == State::Stopping;
        if !is_idle || self.clients.access.deadline.is_some_and(is_due) {
            self.do_access_work(now);
        }
    }

    #[inline(never)]
    fn do_access_work(&mut self, now: Now) {
        if self.cluster.control.has_catalog() {
            self.admission().follow_access(now);
            if !self.cluster.control.catalog.access().users.is_empty() {
                // The user of `--bootstrap-user` is forgotten once any user exists, so that it
                // doesn't come back at once if it is deleted later.
                self.config.access.first_user = None;
            }
            if let Some(command) = self.admission().first_user_command(now) {
                let waiter = CommandWaiter::FirstUser { at: now.time };
                self.propose_for_option("--bootstrap-user", command, waiter, now);
            }
        }
        self.admission().expire_logins(now);
        self.cluster.control.changes.give_out(&mut self.outputs);
        self.admission().tell_quotas(now);
    }
}
