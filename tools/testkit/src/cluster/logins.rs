//! The checks of logins, which a broker leaves to a helper thread.

use hutong_core::shard::input::Input;
use hutong_protocol::model::ids::ConnectionId;
use hutong_protocol::model::time::Wallclock;
use hutong_protocol::security::check::{LoginCheck, LoginResult, check_password};

use super::Cluster;

impl Cluster {
    pub(super) fn check_login(&mut self, connection: ConnectionId, check: LoginCheck) {
        if let Some(held) = &mut self.held_checks {
            return held.push((connection, check));
        }
        let input = Input::LoginChecked { connection, verdict: verdict(&check) };
        self.tell(self.sockets[&connection].node, input);
    }

    /// Finishes the checks of logins that were held, and holds no more.
    pub fn release_checks(&mut self) {
        for (connection, check) in self.held_checks.take().expect("they are held") {
            self.check_login(connection, check);
        }
        self.run_until_idle();
    }
}

/// Here, a valid token is `USER.SECONDS`, with the seconds for which it is still good.
fn verdict(check: &LoginCheck) -> LoginResult {
    match check {
        LoginCheck::Password { password, credential } => check_password(password, credential),
        LoginCheck::Token { token, .. } if token.expose() == b"no-keys" => {
            LoginResult::Unavailable("the keys aren't loaded".into())
        }
        LoginCheck::Token { token, now } => {
            let token = String::from_utf8_lossy(token.expose());
            let Some((user, seconds)) = token.split_once('.') else {
                return LoginResult::Refused("the signature is wrong".into());
            };
            let expires = Wallclock(now.0 + 1000 * seconds.parse::<i64>().unwrap());
            LoginResult::Token { user: user.into(), expires }
        }
    }
}
