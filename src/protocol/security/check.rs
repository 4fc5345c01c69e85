//! The parts of a login that take too long for a shard's turn. Another thread does them.

use super::scram::Credential;
use super::secret::Secret;
use crate::model::time::Wallclock;

/// The credentials that a client has sent to log in.
#[derive(Clone, Debug)]
pub enum LoginCheck {
    /// A password of the mechanism PLAIN: see [`check_password`].
    Password { password: Secret, credential: Credential },
    /// A token of the mechanism OAUTHBEARER. Its times must be valid at `now`.
    Token { token: Secret, now: Wallclock },
}

/// The result of a [`LoginCheck`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LoginResult {
    /// The password is right.
    Password,
    /// The token is valid for this user, and is refused from `expires` on.
    Token { user: String, expires: Wallclock },
    /// The reason is for the node's log. It never contains a secret.
    Refused(String),
    /// The check can't be done now. The connection is closed, so that the client tries again.
    Unavailable(String),
}

/// Checks a password. That takes some milliseconds, on purpose.
pub fn check_password(password: &Secret, credential: &Credential) -> LoginResult {
    let Credential { hash, iterations, salt, stored_key, .. } = credential;
    let given = Credential::from_password(*hash, password, salt.clone(), *iterations);
    match given.stored_key == *stored_key {
        true => LoginResult::Password,
        false => LoginResult::Refused("the password is wrong".into()),
    }
}
