//! Routes the events from the bucket (tiered storage) to the schedulers, the fetches and the
//! backups.

use crate::packs::PackRecord;
use crate::shard::Shard;
use crate::shard::boundary::bucket::BucketEvent;
use crate::shard::log::packed::Loss;
use crate::shard::peers::wire::admin_call::AdminCall;
use crate::shard::read::bucket::pack_cache::PackReadFailure;
use crate::shard::storage::settle::Scheduler;
use hutong_protocol::model::ids::{CATALOG_GROUP, ConnectionId};
use hutong_protocol::model::time::Now;

/// The connection id under which the node's automatic backup makes its requests. No real connection
/// has this id.
const OWN_BACKUP: ConnectionId = ConnectionId(u64::MAX);

impl Shard {
    #[cold]
    pub(super) fn on_bucket(&mut self, event: BucketEvent, now: Now) {
        match event {
            BucketEvent::Put { name, result } => {
                _ = self.storage_work().settle(name.group, now, |scheduler, context| {
                    scheduler.tiering.on_put(context, name, result)
                })
            }
            BucketEvent::Got { name, result } => {
                _ = self.storage_work().settle(name.group, now, |scheduler, context| {
                    scheduler.tiering.on_object(context, name, result)
                })
            }
            BucketEvent::Read { read, result } => {
                let (fetches, mut context) = self.fetching();
                let Some((name, trouble)) = fetches.on_pack_read(read, result, &mut context) else {
                    return;
                };
                self.storage_work().settle(name.group, now, |scheduler, context| match trouble {
                    None => context.group.log.settled.packed.on_found(name.number),
                    Some(PackReadFailure::Failure(failure)) => {
                        scheduler.tiering.on_failure(context, name.number, &failure)
                    }
                    Some(PackReadFailure::Damage) => {
                        scheduler.tiering.on_lost(context, name.number, Loss::Damaged)
                    }
                });
            }
            BucketEvent::Checked { name, result } => {
                _ = self.storage_work().settle(name.group, now, |scheduler, context| {
                    scheduler.tiering.on_pack_checked(context, name.number, result)
                })
            }
            BucketEvent::State(state) => {
                self.config.bucket = state;
                for index in self.groups.indexes() {
                    let group = self.groups.at(index).log.id;
                    self.storage_work().settle(group, now, |scheduler, context| {
                        scheduler.tiering.on_bucket_state(context)
                    });
                }
            }
            BucketEvent::Health(health) => self.apis.admin_requests.bucket = health,
            BucketEvent::DiskIsShort => {
                for index in self.groups.indexes() {
                    let group = self.groups.at(index).log.id;
                    self.storage_work().settle(group, now, Scheduler::on_short_disk);
                }
            }
            BucketEvent::NewOwner(owner) => {
                self.storage_work().settle(CATALOG_GROUP, now, |scheduler, context| {
                    scheduler.tiering.append(context, &PackRecord::Owner(owner))
                });
            }
            BucketEvent::WantsBarrierProof => self.storage_work().want_proof(now.time),
            BucketEvent::AdminCall(bytes) => {
                if let Ok(call) = AdminCall::decode(&bytes) {
                    self.api_work().obey_backup(&call, OWN_BACKUP, now);
                }
            }
        }
    }

    /// For each group whose consumers have just asked for tiered records: loads the list of the
    /// group's blocks in the bucket, or keeps the loaded list in memory for longer.
    #[inline]
    pub(super) fn load_pack_lists(&mut self, now: Now) {
        while !self.apis.fetches.cold.groups.is_empty()
            && let Some(group) = self.apis.fetches.cold.groups.pop_first()
        {
            self.storage_work().settle(group, now, |scheduler, context| {
                scheduler.tiering.load_list(context, true)
            });
        }
    }
}
