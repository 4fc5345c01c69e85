//! Keeps shards from deleting the files that a backup into a bucket is still reading.
//!
//! A *pin* tells a shard to keep its journals and dense files for a limited time. The backup renews
//! its pins while it makes progress, so the pins of a backup that has died expire by themselves.

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use anyhow::Result;

use super::shards::AskedShard;
use hutong_core::shard::peers::wire::admin_call::AdminCall;
use hutong_protocol::limits::PIN_MS_MAX;

/// The time after which a backup renews its *pins*, the requests that keep shards from deleting
/// their files.
const RENEWAL_PAUSE: Duration = Duration::from_secs(10);

/// The shards that keep their files for one backup. Dropping this value releases the files.
///
/// The methods take `&self`, since the backup's progress callback renews the pins as well.
pub(super) struct Pins {
    /// The random number by which the shards tell this backup from others.
    backup: u64,
    shards: RefCell<Vec<AskedShard>>,
    sent_at: Cell<Instant>,
}

impl Pins {
    pub fn new(backup: u64) -> Pins {
        Pins { backup, shards: RefCell::default(), sent_at: Cell::new(Instant::now()) }
    }

    /// Tells these shards to keep their files for the backup. Such requests to any other shards are
    /// no longer renewed.
    pub fn pin(&self, shards: Vec<AskedShard>) -> Result<()> {
        self.shards.replace(shards);
        self.send(PIN_MS_MAX)
    }

    /// Asks the shards again to keep their files, if that is due. A failure is ignored: if a shard
    /// then deletes a file that the backup needs, copying or checking the backup fails.
    pub fn renew_if_due(&self) {
        if self.sent_at.get().elapsed() > RENEWAL_PAUSE {
            let _ = self.send(PIN_MS_MAX);
        }
    }

    /// Lets the shards delete their files again. A shard that can't be told stops keeping them
    /// after a while.
    pub fn release(&self) {
        let _ = self.send(0);
        self.shards.borrow_mut().clear();
    }

    /// Asks each shard to keep its files for `ms` milliseconds from now. All shards are asked even
    /// if one fails, and the first error is returned.
    fn send(&self, ms: u32) -> Result<()> {
        self.sent_at.set(Instant::now());
        let mut result = Ok(());
        for shard in self.shards.borrow().iter() {
            let answer = shard.admin_call(&AdminCall::Pin { backup: self.backup, ms });
            result = result.and(answer.map(drop));
        }
        result
    }
}

impl Drop for Pins {
    fn drop(&mut self) {
        self.release();
    }
}
