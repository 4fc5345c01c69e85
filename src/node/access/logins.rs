//! The thread that checks passwords and tokens. It only computes, and never waits for a file or a
//! network.

use anyhow::{Context, Result};

use super::keys::Keys;
use crate::mail::{Mailbox, ShardMail};
use crate::os::host;
use hutong_protocol::model::ids::ConnectionId;
use hutong_protocol::security::check::{LoginCheck, LoginResult, check_password};

/// The connection that waits for a verdict, and the mailbox of its shard.
pub(super) struct LoginAsker {
    pub connection: ConnectionId,
    pub mailbox: Mailbox,
}

impl LoginAsker {
    pub fn answer(self, verdict: LoginResult) {
        // A shard that no longer receives messages has stopped.
        let checked = ShardMail::LoginChecked { connection: self.connection, verdict };
        let _ = self.mailbox.unbounded_send(checked);
    }
}

/// A password or a token that waits to be checked.
struct QueuedLogin {
    asker: LoginAsker,
    check: Box<LoginCheck>,
}

/// The queue of the thread that checks logins. It needs no limit, since each shard has at most
/// `LOGIN_CHECKS_MAX` checks in it.
#[derive(Clone, Debug)]
pub(super) struct Logins(flume::Sender<QueuedLogin>);

impl Logins {
    pub fn start(keys: Option<Keys>) -> Result<Logins> {
        let (sender, checks) = flume::unbounded::<QueuedLogin>();
        let work = move || {
            // Checks of logins get a low priority. Clients that haven't logged in can keep their
            // thread busy, and it may share its CPU with a shard.
            host::lower_thread_priority();
            for QueuedLogin { asker, check } in checks {
                match (*check, &keys) {
                    (LoginCheck::Password { password, credential }, _) => {
                        asker.answer(check_password(&password, &credential));
                    }
                    (LoginCheck::Token { token, now }, Some(keys)) => keys.check(asker, token, now),
                    (LoginCheck::Token { .. }, None) => {
                        asker.answer(LoginResult::Refused(
                            "this node has no keys for tokens".into(),
                        ));
                    }
                }
            }
        };
        let thread = std::thread::Builder::new().name("logins".into());
        thread.spawn(work).context("can't start the thread for logins")?;
        Ok(Logins(sender))
    }

    pub fn check(&self, asker: LoginAsker, check: Box<LoginCheck>) {
        // Sending can't fail, since the thread that checks logins runs as long as there is a
        // sender.
        let _ = self.0.send(QueuedLogin { asker, check });
    }
}
