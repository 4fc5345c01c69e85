//! Finds the error codes in responses. The broker's own table is shorter: it only has the fields
//! that the broker counts.

use std::fmt::Debug;

use kafka_protocol::messages::*;

use hutong_protocol::kafka::error_code::ErrorCode;

/// A response, or several of them.
pub trait Errors: Debug {
    /// Appends all error codes, including those that are 0.
    fn append_codes(&self, codes: &mut Vec<i16>);
}

/// The error codes other than 0 anywhere in a response, in their order.
pub fn errors(response: &dyn Errors) -> Vec<i16> {
    let mut codes = Vec::new();
    response.append_codes(&mut codes);
    codes.retain(|code| *code != 0);
    codes
}

/// The value, unless the code is an error.
pub fn unless<T>(code: i16, value: T) -> Result<T, ErrorCode> {
    if code == 0 { Ok(value) } else { Err(ErrorCode(code)) }
}

impl Errors for Box<dyn Errors> {
    fn append_codes(&self, codes: &mut Vec<i16>) {
        (**self).append_codes(codes);
    }
}

/// A field with braces is a list, and the braces have the fields of its items.
macro_rules! fields {
    ($of:ident, $codes:ident, $list:ident { $($inner:tt)* } $($rest:tt)*) => {
        for item in &$of.$list {
            fields!(item, $codes, $($inner)*);
        }
        fields!($of, $codes, $($rest)*);
    };
    ($of:ident, $codes:ident, $code:ident $($rest:tt)*) => {
        $codes.push($of.$code);
        fields!($of, $codes, $($rest)*);
    };
    ($of:ident, $codes:ident,) => {};
}

macro_rules! responses {
    ($($response:ident { $($fields:tt)* })*) => {
        $(impl Errors for $response {
            fn append_codes(&self, codes: &mut Vec<i16>) {
                fields!(self, codes, $($fields)*);
            }
        })*
    };
}

responses! {
    AddOffsetsToTxnResponse { error_code }
    AddPartitionsToTxnResponse {
        error_code
        results_by_transaction { topic_results { results_by_partition { partition_error_code } } }
        results_by_topic_v3_and_below { results_by_partition { partition_error_code } }
    }
    AlterClientQuotasResponse { entries { error_code } }
    AlterConfigsResponse { responses { error_code } }
    AlterReplicaLogDirsResponse { results { partitions { error_code } } }
    AlterShareGroupOffsetsResponse { error_code responses { partitions { error_code } } }
    AlterUserScramCredentialsResponse { results { error_code } }
    ApiVersionsResponse { error_code }
    ConsumerGroupDescribeResponse { groups { error_code } }
    ConsumerGroupHeartbeatResponse { error_code }
    CreateAclsResponse { results { error_code } }
    CreatePartitionsResponse { results { error_code } }
    CreateTopicsResponse { topics { error_code } }
    DeleteAclsResponse { filter_results { error_code matching_acls { error_code } } }
    DeleteGroupsResponse { results { error_code } }
    DeleteRecordsResponse { topics { partitions { error_code } } }
    DeleteShareGroupOffsetsResponse { error_code responses { error_code } }
    DeleteTopicsResponse { responses { error_code } }
    DescribeAclsResponse { error_code }
    DescribeClientQuotasResponse { error_code }
    DescribeClusterResponse { error_code }
    DescribeConfigsResponse { results { error_code } }
    DescribeGroupsResponse { groups { error_code } }
    DescribeLogDirsResponse { error_code results { error_code } }
    DescribeProducersResponse { topics { partitions { error_code } } }
    DescribeQuorumResponse { error_code topics { partitions { error_code } } }
    DescribeShareGroupOffsetsResponse { groups { error_code topics { partitions { error_code } } } }
    DescribeTopicPartitionsResponse { topics { error_code partitions { error_code } } }
    DescribeTransactionsResponse { transaction_states { error_code } }
    DescribeUserScramCredentialsResponse { error_code results { error_code } }
    EndTxnResponse { error_code }
    FetchResponse { error_code responses { partitions { error_code } } }
    FindCoordinatorResponse { error_code coordinators { error_code } }
    HeartbeatResponse { error_code }
    IncrementalAlterConfigsResponse { responses { error_code } }
    InitProducerIdResponse { error_code }
    JoinGroupResponse { error_code }
    LeaveGroupResponse { error_code members { error_code } }
    ListConfigResourcesResponse { error_code }
    ListGroupsResponse { error_code }
    ListOffsetsResponse { topics { partitions { error_code } } }
    AlterPartitionReassignmentsResponse { error_code responses { partitions { error_code } } }
    ElectLeadersResponse { error_code replica_election_results { partition_result { error_code } } }
    ListPartitionReassignmentsResponse { error_code }
    ListTransactionsResponse { error_code }
    MetadataResponse { topics { error_code partitions { error_code } } error_code }
    OffsetCommitResponse { topics { partitions { error_code } } }
    OffsetDeleteResponse { error_code topics { partitions { error_code } } }
    OffsetFetchResponse {
        topics { partitions { error_code } }
        error_code
        groups { topics { partitions { error_code } } error_code }
    }
    OffsetForLeaderEpochResponse { topics { partitions { error_code } } }
    ProduceResponse { responses { partition_responses { error_code } } }
    SaslAuthenticateResponse { error_code }
    SaslHandshakeResponse { error_code }
    ShareAcknowledgeResponse { error_code responses { partitions { error_code } } }
    ShareFetchResponse { error_code responses { partitions { error_code acknowledge_error_code } } }
    ShareGroupDescribeResponse { groups { error_code } }
    ShareGroupHeartbeatResponse { error_code }
    SyncGroupResponse { error_code }
    TxnOffsetCommitResponse { topics { partitions { error_code } } }
    UpdateFeaturesResponse { error_code results { error_code } }
    WriteTxnMarkersResponse { markers { topics { partitions { error_code } } } }
}
