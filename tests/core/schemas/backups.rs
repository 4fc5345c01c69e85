//! Tests that a backup ends the journal of the registry's topic last, so that it has the schema of
//! each of its records.

use std::time::Duration;

use super::{append, topic};
use hutong_core::shard::peers::backup_point::{BackupPoint, Indexes, Shards};
use hutong_core::shard::peers::wire::backup::GroupPoint;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_testkit::Cluster;
use hutong_testkit::transactions::Layout;

/// A cluster in which a schema is registered after each answer of round 4.
struct Registering {
    cluster: Cluster,
    end: i64,
}

impl Shards for Registering {
    fn count(&self) -> usize {
        self.cluster.node_count()
    }

    fn ask(&mut self, shard: usize, hold_ms: u32) -> Option<Vec<GroupPoint>> {
        let told = self.cluster.shard(shard)?.group_points().collect();
        if hold_ms > 0 {
            append(&mut self.cluster, 0, self.end, "schema");
            self.end += 1;
        }
        Some(told)
    }

    fn ask_for_schemas(&mut self, shard: usize) -> Option<Vec<GroupPoint>> {
        Some(Vec::from_iter(self.cluster.shard(shard)?.schemas_point()))
    }

    fn appended(&mut self) -> Result<Indexes, String> {
        let all = self.cluster.shards().flat_map(|(_, shard)| shard.group_packs());
        Ok(all.map(|told| (told.group, told.appended)).collect())
    }

    fn time_after(&mut self, pause: Duration) -> Duration {
        self.cluster.run_ms(pause.as_millis() as u64);
        Duration::from_millis(self.cluster.now_ms())
    }
}

#[test]
fn a_backup_has_each_schema_that_is_older_than_the_end_of_any_journal() {
    let mut cluster = Layout::Nodes.start();
    let group = topic(&mut cluster, 0).group;
    cluster.run_ms(50);
    let mut shards = Registering { cluster, end: 0 };
    let point = BackupPoint::make(&mut shards, &[0, 1, 2].map(RaftGroupId)).unwrap();
    let leader = shards.cluster.leader_of_group(group);
    assert!(shards.end > 0);
    assert_eq!(Some(point.ends[&group]), shards.cluster.shard(leader).unwrap().schemas_point());
}
