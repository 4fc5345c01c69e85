//! The right that each API needs on the resources that it names, as in Kafka. The table in
//! `docs/reference/apis.md` is generated from this one.

use hutong_protocol::kafka::api::{APIS, api_index};
use hutong_protocol::security::acl::Operation;

/// The operation that an API needs the right for, on each kind of resource. With `None`, it is
/// denied on every resource of that kind.
#[derive(Clone, Copy, Debug)]
pub struct Needs {
    pub api: &'static str,
    pub topic: Option<Operation>,
    pub group: Option<Operation>,
    pub transactional_id: Option<Operation>,
    pub cluster: Option<Operation>,
    /// A right on the cluster that is enough by itself, in place of any of the others.
    pub or_cluster: Option<Operation>,
}

const NOTHING: Needs = Needs {
    api: "",
    topic: None,
    group: None,
    transactional_id: None,
    cluster: None,
    or_cluster: None,
};

macro_rules! needs {
    ($($api:ident { $($on:ident: $operation:ident),* })*) => {
        /// A row for each API, in the order of [`APIS`]. A new API without one doesn't compile.
        pub static NEEDS: [Needs; APIS.len()] = [
            $(Needs { api: stringify!($api), $($on: Some(Operation::$operation),)* ..NOTHING },)*
        ];
    };
}

needs! {
    Produce { topic: Write, transactional_id: Write }
    Fetch { topic: Read, cluster: ClusterAction }
    ListOffsets { topic: Describe }
    Metadata { topic: Describe }
    OffsetCommit { group: Read, topic: Read }
    OffsetFetch { group: Describe, topic: Describe }
    FindCoordinator { group: Describe, transactional_id: Describe }
    JoinGroup { group: Read }
    Heartbeat { group: Read }
    LeaveGroup { group: Read }
    SyncGroup { group: Read }
    DescribeGroups { group: Describe }
    ListGroups { group: Describe, or_cluster: Describe }
    SaslHandshake {}
    ApiVersions {}
    CreateTopics { topic: Create, or_cluster: Create }
    DeleteTopics { topic: Delete }
    DeleteRecords { topic: Delete }
    InitProducerId { transactional_id: Write, cluster: IdempotentWrite }
    OffsetForLeaderEpoch { topic: Describe, or_cluster: ClusterAction }
    AddPartitionsToTxn { transactional_id: Write, topic: Write }
    AddOffsetsToTxn { transactional_id: Write, group: Read }
    EndTxn { transactional_id: Write }
    WriteTxnMarkers { cluster: Alter, or_cluster: ClusterAction }
    TxnOffsetCommit { transactional_id: Write, group: Read, topic: Read }
    DescribeAcls { cluster: Describe }
    CreateAcls { cluster: Alter }
    DeleteAcls { cluster: Alter }
    DescribeConfigs { topic: DescribeConfigs, group: DescribeConfigs, cluster: DescribeConfigs }
    AlterConfigs { topic: AlterConfigs, group: AlterConfigs, cluster: AlterConfigs }
    AlterReplicaLogDirs { cluster: Alter }
    DescribeLogDirs { cluster: Describe }
    SaslAuthenticate {}
    CreatePartitions { topic: Alter }
    DeleteGroups { group: Delete }
    ElectLeaders { cluster: Alter }
    IncrementalAlterConfigs { topic: AlterConfigs, group: AlterConfigs, cluster: AlterConfigs }
    AlterPartitionReassignments { cluster: Alter }
    ListPartitionReassignments { cluster: Describe }
    OffsetDelete { group: Delete, topic: Read }
    DescribeClientQuotas { cluster: DescribeConfigs }
    AlterClientQuotas { cluster: AlterConfigs }
    DescribeUserScramCredentials { cluster: Describe }
    AlterUserScramCredentials { cluster: Alter }
    DescribeQuorum { cluster: Describe }
    UpdateFeatures { cluster: Alter }
    DescribeCluster {}
    DescribeProducers { topic: Read }
    DescribeTransactions { transactional_id: Describe, topic: Describe }
    ListTransactions { transactional_id: Describe }
    ConsumerGroupHeartbeat { group: Read, topic: Describe }
    ConsumerGroupDescribe { group: Describe, topic: Describe }
    ListConfigResources { cluster: DescribeConfigs }
    DescribeTopicPartitions { topic: Describe }
    ShareGroupHeartbeat { group: Read, topic: Describe }
    ShareGroupDescribe { group: Describe, topic: Describe }
    ShareFetch { group: Read, topic: Read }
    ShareAcknowledge { group: Read, topic: Read }
    DescribeShareGroupOffsets { group: Describe, topic: Describe }
    AlterShareGroupOffsets { group: Read, topic: Read }
    DeleteShareGroupOffsets { group: Delete, topic: Read }
}

/// The row of the API with this key.
pub fn of(key: Option<i16>) -> &'static Needs {
    key.and_then(api_index).map_or(&NOTHING, |index| &NEEDS[index])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_api_finds_its_own_row() {
        for api in APIS {
            assert_eq!(of(Some(api.key)).api, api.name);
        }
    }
}
