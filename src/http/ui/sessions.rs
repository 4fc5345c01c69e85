//! The logins of visitors, and their unused connections to the cluster.

use std::time::Instant;

use aws_lc_rs::constant_time::verify_slices_are_equal;

use super::limits::{
    WEB_UI_CONNECTION_IDLE, WEB_UI_IDLE_CLUSTERS_MAX, WEB_UI_SESSION_IDLE, WEB_UI_SESSION_LIFETIME,
    WEB_UI_SESSIONS_MAX, WEB_UI_USER_SESSIONS_MAX,
};
use hutong_client::cluster::Cluster;
use hutong_client::login::Login;

/// The identity of a visitor of the web UI. The default is anonymous.
#[derive(Clone, Default)]
pub struct VisitorIdentity {
    /// The random text by which a browser names its session.
    pub token: String,
    pub user: String,
    pub login: Login,
}

struct VisitorSession {
    identity: VisitorIdentity,
    began: Instant,
    used: Instant,
}

struct Idle {
    token: String,
    cluster: Cluster,
    /// How often the node had reloaded its certificates when these connections were made. They are
    /// dropped after another reload, since they only trust the old certificates.
    reloads: u64,
    since: Instant,
}

/// The logins and idle connections that the web UI keeps between requests. Both lists begin with
/// their oldest entry.
#[derive(Default)]
pub struct Sessions {
    open: Vec<VisitorSession>,
    idle: Vec<Idle>,
}

impl Sessions {
    /// Remembers a login that a broker has accepted.
    pub fn open(&mut self, identity: VisitorIdentity, now: Instant) {
        let is_own = |session: &VisitorSession| session.identity.user == identity.user;
        let own: Vec<usize> = (0..self.open.len()).filter(|at| is_own(&self.open[*at])).collect();
        if own.len() >= WEB_UI_USER_SESSIONS_MAX {
            self.open.remove(own[0]);
        } else if self.open.len() >= WEB_UI_SESSIONS_MAX {
            self.open.remove(0);
        }
        self.open.push(VisitorSession { identity, began: now, used: now });
    }

    /// The visitor with this token.
    pub fn find(&mut self, token: &str, now: Instant) -> Option<VisitorIdentity> {
        self.tidy(now);
        let session = self.open.iter_mut().find(|session| {
            verify_slices_are_equal(session.identity.token.as_bytes(), token.as_bytes()).is_ok()
        })?;
        session.used = now;
        Some(session.identity.clone())
    }

    /// Forgets a login, and closes its connections.
    pub fn close(&mut self, identity: &VisitorIdentity) {
        self.open.retain(|session| session.identity.token != identity.token);
        self.idle.retain(|idle| idle.token != identity.token);
    }

    /// Takes connections that the same visitor has used before.
    pub fn take_cluster(&mut self, identity: &VisitorIdentity, reloads: u64) -> Option<Cluster> {
        self.idle.retain(|idle| idle.reloads == reloads);
        let at = self.idle.iter().rposition(|idle| idle.token == identity.token)?;
        Some(self.idle.remove(at).cluster)
    }

    /// Keeps connections for the visitor's next request.
    pub fn keep_cluster(&mut self, identity: &VisitorIdentity, cluster: Cluster, reloads: u64) {
        if self.idle.len() >= WEB_UI_IDLE_CLUSTERS_MAX {
            self.idle.remove(0);
        }
        let token = identity.token.clone();
        self.idle.push(Idle { token, cluster, reloads, since: Instant::now() });
    }

    /// Drops expired logins and connections that were idle for too long. Returns whether any are
    /// left.
    pub fn tidy(&mut self, now: Instant) -> bool {
        self.open.retain(|session| {
            now - session.used < WEB_UI_SESSION_IDLE
                && now - session.began < WEB_UI_SESSION_LIFETIME
        });
        self.idle.retain(|idle| now - idle.since < WEB_UI_CONNECTION_IDLE);
        !self.open.is_empty() || !self.idle.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(user: &str, token: &str) -> VisitorIdentity {
        VisitorIdentity { user: user.into(), token: token.into(), login: Login::default() }
    }

    #[test]
    fn a_session_ends_without_use_and_at_last_with_it() {
        let mut sessions = Sessions::default();
        let began = Instant::now();
        sessions.open(identity("ann", "used"), began);
        sessions.open(identity("ann", "unused"), began);
        let mut now = began;
        while now < began + WEB_UI_SESSION_LIFETIME {
            assert!(sessions.find("used", now).is_some());
            assert_eq!(sessions.open.len(), if now < began + WEB_UI_SESSION_IDLE { 2 } else { 1 });
            now += WEB_UI_SESSION_IDLE / 2;
        }
        assert!(!sessions.tidy(now));
    }

    #[test]
    fn sessions_are_bounded_and_one_user_pushes_out_no_other() {
        let mut sessions = Sessions::default();
        let now = Instant::now();
        sessions.open(identity("ann", "first"), now);
        let names = || (0..2 * WEB_UI_SESSIONS_MAX).map(|number| number.to_string());
        names().for_each(|token| sessions.open(identity("bob", &token), now));
        assert!(sessions.find("first", now).is_some());
        names().for_each(|user| sessions.open(identity(&user, &user), now));
        assert_eq!(sessions.open.len(), WEB_UI_SESSIONS_MAX);
    }
}
