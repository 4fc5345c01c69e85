//! Finds the error codes in responses, wherever each kind of response has them, in order to count
//! them.

use kafka_protocol::messages::{
    AddOffsetsToTxnResponse, AddPartitionsToTxnResponse, AlterClientQuotasResponse,
    AlterConfigsResponse, AlterPartitionReassignmentsResponse, AlterReplicaLogDirsResponse,
    AlterShareGroupOffsetsResponse, AlterUserScramCredentialsResponse, ApiVersionsResponse,
    ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatResponse, CreateAclsResponse,
    CreatePartitionsResponse, CreateTopicsResponse, DeleteAclsResponse, DeleteGroupsResponse,
    DeleteRecordsResponse, DeleteShareGroupOffsetsResponse, DeleteTopicsResponse,
    DescribeAclsResponse, DescribeClientQuotasResponse, DescribeClusterResponse,
    DescribeConfigsResponse, DescribeGroupsResponse, DescribeLogDirsResponse,
    DescribeProducersResponse, DescribeQuorumResponse, DescribeTopicPartitionsResponse,
    DescribeTransactionsResponse, DescribeUserScramCredentialsResponse, ElectLeadersResponse,
    EndTxnResponse, FindCoordinatorResponse, HeartbeatResponse, IncrementalAlterConfigsResponse,
    InitProducerIdResponse, JoinGroupResponse, LeaveGroupResponse, ListConfigResourcesResponse,
    ListGroupsResponse, ListOffsetsResponse, ListPartitionReassignmentsResponse,
    ListTransactionsResponse, MetadataResponse, OffsetCommitResponse, OffsetDeleteResponse,
    OffsetFetchResponse, OffsetForLeaderEpochResponse, SaslAuthenticateResponse,
    SaslHandshakeResponse, ShareGroupDescribeResponse, ShareGroupHeartbeatResponse,
    SyncGroupResponse, TxnOffsetCommitResponse, UpdateFeaturesResponse, WriteTxnMarkersResponse,
};

/// A response with error codes, for the whole or for its parts.
pub trait ErrorCodes {
    /// Calls `found` with every error code of the response. Some may be 0.
    fn error_codes(&self, found: &mut dyn FnMut(i16));
}

/// `$top` are fields of the response. `$list / $list => $field` are fields of the items of a list,
/// or of the lists in a list.
macro_rules! error_codes {
    ($($type:ident { $($top:ident)* $(; $list:ident $(/ $inner:ident)? => $field:ident)* })*) => {
        $(impl ErrorCodes for $type {
            fn error_codes(&self, found: &mut dyn FnMut(i16)) {
                $(found(self.$top);)*
                $(error_codes!(@ self.$list, found, $field $(, $inner)?);)*
            }
        })*
    };
    (@ $list:expr, $found:ident, $field:ident) => {
        $list.iter().for_each(|item| $found(item.$field))
    };
    (@ $list:expr, $found:ident, $field:ident, $inner:ident) => {
        $list.iter().flat_map(|item| &item.$inner).for_each(|item| $found(item.$field))
    };
}

error_codes! {
    AddOffsetsToTxnResponse { error_code }
    AddPartitionsToTxnResponse {
        ; results_by_topic_v3_and_below / results_by_partition => partition_error_code
    }
    AlterClientQuotasResponse { ; entries => error_code }
    AlterConfigsResponse { ; responses => error_code }
    AlterPartitionReassignmentsResponse { error_code; responses / partitions => error_code }
    AlterReplicaLogDirsResponse { ; results / partitions => error_code }
    AlterShareGroupOffsetsResponse { error_code; responses / partitions => error_code }
    AlterUserScramCredentialsResponse { ; results => error_code }
    ApiVersionsResponse { error_code }
    ConsumerGroupDescribeResponse { ; groups => error_code }
    ConsumerGroupHeartbeatResponse { error_code }
    CreateAclsResponse { ; results => error_code }
    CreatePartitionsResponse { ; results => error_code }
    CreateTopicsResponse { ; topics => error_code }
    DeleteAclsResponse { ; filter_results => error_code }
    DeleteGroupsResponse { ; results => error_code }
    DeleteRecordsResponse { ; topics / partitions => error_code }
    DeleteShareGroupOffsetsResponse { error_code; responses => error_code }
    DeleteTopicsResponse { ; responses => error_code }
    DescribeAclsResponse { error_code }
    DescribeClientQuotasResponse { error_code }
    DescribeClusterResponse { error_code }
    DescribeConfigsResponse { ; results => error_code }
    DescribeGroupsResponse { ; groups => error_code }
    DescribeLogDirsResponse { error_code; results => error_code }
    DescribeProducersResponse { ; topics / partitions => error_code }
    DescribeQuorumResponse { error_code; topics / partitions => error_code }
    DescribeTopicPartitionsResponse {
        ; topics => error_code
        ; topics / partitions => error_code
    }
    DescribeTransactionsResponse { ; transaction_states => error_code }
    DescribeUserScramCredentialsResponse { error_code; results => error_code }
    ElectLeadersResponse { error_code; replica_election_results / partition_result => error_code }
    EndTxnResponse { error_code }
    FindCoordinatorResponse { error_code; coordinators => error_code }
    HeartbeatResponse { error_code }
    IncrementalAlterConfigsResponse { ; responses => error_code }
    InitProducerIdResponse { error_code }
    JoinGroupResponse { error_code }
    LeaveGroupResponse { error_code; members => error_code }
    ListConfigResourcesResponse { error_code }
    ListGroupsResponse { error_code }
    ListOffsetsResponse { ; topics / partitions => error_code }
    ListPartitionReassignmentsResponse { error_code }
    ListTransactionsResponse { error_code }
    MetadataResponse { ; topics => error_code; topics / partitions => error_code }
    OffsetCommitResponse { ; topics / partitions => error_code }
    OffsetDeleteResponse { error_code; topics / partitions => error_code }
    OffsetFetchResponse {
        error_code
        ; topics / partitions => error_code
        ; groups => error_code
    }
    OffsetForLeaderEpochResponse { ; topics / partitions => error_code }
    SaslAuthenticateResponse { error_code }
    SaslHandshakeResponse { error_code }
    ShareGroupDescribeResponse { ; groups => error_code }
    ShareGroupHeartbeatResponse { error_code }
    SyncGroupResponse { error_code }
    TxnOffsetCommitResponse { ; topics / partitions => error_code }
    UpdateFeaturesResponse { error_code; results => error_code }
}

impl ErrorCodes for WriteTxnMarkersResponse {
    fn error_codes(&self, found: &mut dyn FnMut(i16)) {
        for marker in &self.markers {
            error_codes!(@ marker.topics, found, error_code, partitions);
        }
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::metadata_response::{
        MetadataResponsePartition, MetadataResponseTopic,
    };

    use super::*;

    #[test]
    fn codes_are_found_at_each_depth() {
        let partition = |code| MetadataResponsePartition::default().with_error_code(code);
        let topic = |code, partitions| {
            MetadataResponseTopic::default().with_error_code(code).with_partitions(partitions)
        };
        let response = MetadataResponse::default()
            .with_topics(vec![topic(3, vec![]), topic(0, vec![partition(5), partition(6)])]);
        let mut codes = Vec::new();
        response.error_codes(&mut |code| codes.push(code));
        assert_eq!(codes, [3, 0, 5, 6]);
        let mut codes = Vec::new();
        let response = FindCoordinatorResponse::default().with_error_code(15);
        response.error_codes(&mut |code| codes.push(code));
        assert_eq!(codes, [15]);
    }
}
