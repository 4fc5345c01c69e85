//! Keeps the records of a source with ACLs out of a target without them.
//!
//! While a source has its ACLs on, all its topics count as closed. So the mirror needs no right to
//! list them, and no setting of the source's authorizer can mislead it.

use anyhow::{Context, Result, ensure};

use super::survey::{Pair, State, Topic};
use crate::access::are_acls_on;
use crate::connection::Connection;

/// The refusal to copy closed topics into a cluster that shows them to everybody.
#[derive(Debug, thiserror::Error)]
#[error(
    "the source has ACLs on and the target has them off, so every client could read the copies: \
     run 'hutong acl enable' at the target, or accept that with --no-acls"
)]
pub struct WouldOpen;

/// Checks that the target may get the records of these topics. Returns whether the target's ACLs
/// are on.
///
/// # Errors
/// [`WouldOpen`] if only the source has its ACLs on, and one of the topics is to be copied.
pub fn check(pair: &mut Pair, topics: &[Topic]) -> Result<bool> {
    let target = pair.target.controller().and_then(are_acls_on).context("can't ask the target")?;
    if !target && topics.iter().any(|topic| matches!(topic.state, State::New | State::Mirrored)) {
        let source = pair.source.controller().and_then(are_acls_on);
        ensure!(!source.context("can't ask the source")?, WouldOpen);
    }
    Ok(target)
}

/// Asks a broker that has just answered a Fetch request whether its ACLs are still off. Otherwise
/// the records that follow their activation would be copied until the mirror's next round.
pub(super) struct Probe<'a> {
    connection: &'a mut Connection,
    is_open: Option<bool>,
}

impl<'a> Probe<'a> {
    pub(super) fn new(connection: &'a mut Connection) -> Probe<'a> {
        Probe { connection, is_open: None }
    }

    /// Fails unless the broker's ACLs are off. Only the first call sends a request.
    pub(super) fn check(&mut self) -> Result<()> {
        let ask = || are_acls_on(self.connection).is_ok_and(|are_on| !are_on);
        let is_open = *self.is_open.get_or_insert_with(ask);
        ensure!(is_open, "a broker doesn't confirm that its ACLs are off, as the target's are");
        Ok(())
    }
}
