//! The thread that checks passwords and tokens. It only computes, and never waits for a file or a
//! network.

use anyhow::{Context, Result};

use super::keys::Keys;
use crate::mail::{Mailbox, ShardMail};
use crate::os::host;
use hutong_protocol::model::ids::ConnectionId;
use hutong_protocol::security::check::{LoginCheck, Verdict, check_password};

/// The connection that waits for a verdict, and the mailbox of its shard.
pub(super) struct Asker {
    pub connection: ConnectionId,
    pub mailbox: Mailbox,
}

impl Asker {
    pub fn answer(self, verdict: Verdict) {
        // A shard that no longer receives messages has stopped.
        let checked = ShardMail::LoginChecked { connection: self.connection, verdict };
        let _ = self.mailbox.unbounded_send(checked);
    }
}

/// The thread's queue. It needs no limit, since each shard has at most `LOGIN_CHECKS_MAX` in it.
#[derive(Clone, Debug)]
pub(super) struct Logins(flume::Sender<(Asker, Box<LoginCheck>)>);

impl Logins {
    pub fn start(keys: Option<Keys>) -> Result<Logins> {
        let (sender, checks) = flume::unbounded::<(Asker, Box<LoginCheck>)>();
        let work = move || {
            // Strangers can keep this thread busy, and every CPU may have a shard.
            host::lower_thread_priority();
            for (asker, check) in checks {
                match (*check, &keys) {
                    (LoginCheck::Password { password, credential }, _) => {
                        asker.answer(check_password(&password, &credential));
                    }
                    (LoginCheck::Token { token, now }, Some(keys)) => keys.check(asker, token, now),
                    (LoginCheck::Token { .. }, None) => {
                        asker.answer(Verdict::Refused("this node has no keys for tokens".into()));
                    }
                }
            }
        };
        let thread = std::thread::Builder::new().name("logins".into());
        thread.spawn(work).context("can't start the thread for logins")?;
        Ok(Logins(sender))
    }

    pub fn check(&self, asker: Asker, check: Box<LoginCheck>) {
        // The thread runs as long as there is a sender.
        let _ = self.0.send((asker, check));
    }
}
