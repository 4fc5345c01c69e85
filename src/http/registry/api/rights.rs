//! What a caller may do, as the brokers tell it. A right that was granted is believed for a moment.
//! A missing one is always asked for again, so a new ACL counts at once.

use std::cell::RefCell;
use std::collections::HashMap;
use std::time::Instant;

use tokio::sync::Mutex;

use super::{Host, Problem};
use crate::shared::brokers::is_behind;
use crate::shared::limits::PORT_METADATA_AGE;
use hutong_protocol::kafka::rights_fields::{Granted, ask};
use hutong_protocol::security::acl::Operation;

/// The most names in one question. The request must fit into a small frame.
const QUESTION_NAMES_MAX: usize = 1000;
/// The most names that are remembered for a caller.
const KNOWN_NAMES_MAX: usize = 4096;
/// A longer name is cut off in a question. Only an ACL for a prefix can match it anyway.
const NAME_BYTES_MAX: usize = 1024;

/// The rights of one caller.
#[derive(Default)]
pub struct Rights {
    told: RefCell<Option<KnownRights>>,
    /// Held while a broker is asked, so that concurrent requests share a connection and an answer.
    asking: Mutex<()>,
}

/// What the brokers have said since a point in time.
struct KnownRights {
    since: Instant,
    is_unlimited: bool,
    names: HashMap<String, u16>,
}

impl Rights {
    /// Whether no ACL limits the caller.
    pub async fn are_unlimited(&self, host: &impl Host) -> Result<bool, Problem> {
        let known = || self.recent(|told| told.is_unlimited);
        if let Some(is_unlimited) = known() {
            return Ok(is_unlimited);
        }
        let _asking = self.asking.lock().await;
        match known() {
            Some(is_unlimited) => Ok(is_unlimited),
            None => Ok(Box::pin(self.ask(host, &[])).await?.is_unlimited),
        }
    }

    /// Whether the caller may do this on the cluster.
    pub async fn on_cluster(
        &self,
        host: &impl Host,
        operation: Operation,
    ) -> Result<bool, Problem> {
        let _asking = self.asking.lock().await;
        Ok(self.ask(host, &[]).await?.on_cluster(operation))
    }

    /// Whether the caller may do this on a topic with any of these names.
    pub async fn on_any(
        &self,
        host: &impl Host,
        operation: Operation,
        names: &[&str],
    ) -> Result<bool, Problem> {
        let allows = |bits: &u16| bits & operation.bit() != 0;
        for some in names.chunks(QUESTION_NAMES_MAX) {
            let has_right = |told: &KnownRights| {
                told.is_unlimited
                    || some.iter().filter_map(|name| told.names.get(*name)).any(allows)
            };
            if self.recent(has_right) == Some(true) {
                return Ok(true);
            }
            let _asking = self.asking.lock().await;
            let was_told_meanwhile = self.recent(has_right) == Some(true);
            if was_told_meanwhile || Box::pin(self.ask(host, some)).await?.names.iter().any(allows)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// For each name, whether the caller may do this on a topic with that name.
    pub async fn on_each(
        &self,
        host: &impl Host,
        operation: Operation,
        names: &[&str],
    ) -> Result<Vec<bool>, Problem> {
        let mut all = Vec::with_capacity(names.len());
        for some in names.chunks(QUESTION_NAMES_MAX) {
            let _asking = self.asking.lock().await;
            let granted = self.ask(host, some).await?;
            all.extend((0..some.len()).map(|index| granted.on_name(index, operation)));
        }
        Ok(all)
    }

    /// Forgets what is no longer believed.
    pub fn tidy(&self) {
        self.told.borrow_mut().take_if(|told| told.since.elapsed() >= PORT_METADATA_AGE);
    }

    fn recent<T>(&self, read: impl FnOnce(&KnownRights) -> T) -> Option<T> {
        self.told
            .borrow()
            .as_ref()
            .filter(|told| told.since.elapsed() < PORT_METADATA_AGE)
            .map(read)
    }

    async fn ask(&self, host: &impl Host, names: &[&str]) -> Result<Granted, Problem> {
        let short = names.iter().map(|name| &name[..name.floor_char_boundary(NAME_BYTES_MAX)]);
        let since = Instant::now();
        let request = ask(&Vec::from_iter(short));
        let granted = Granted::of(&host.metadata(&request).await?).ok_or_else(is_behind)?;
        self.tidy();
        let mut told = self.told.borrow_mut();
        let told =
            told.get_or_insert(KnownRights { since, is_unlimited: false, names: HashMap::new() });
        told.is_unlimited = granted.is_unlimited;
        let room = KNOWN_NAMES_MAX.saturating_sub(told.names.len());
        let named =
            names.iter().zip(&granted.names).filter(|(name, _)| name.len() <= NAME_BYTES_MAX);
        told.names.extend(named.take(room).map(|(name, bits)| ((*name).to_owned(), *bits)));
        Ok(granted)
    }
}
