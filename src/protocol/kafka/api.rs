//! The table of all APIs that are offered, and the decoding of all requests except Produce.
//!
//! The table is the only place that says what this broker supports. Before the crate decodes a
//! request, `bounds` has checked its bytes, since the crate trusts the counts that it reads.

use std::ops::RangeInclusive;

use bytes::{Buf, Bytes};
use kafka_protocol::messages::api_versions_response::{
    ApiVersion, FinalizedFeatureKey, SupportedFeatureKey,
};
use kafka_protocol::messages::{self, ApiVersionsResponse};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, StrBytes};
use thiserror::Error;

use super::header::RequestHeader;
use super::produce::{PRODUCE_FLEXIBLE_FROM, PRODUCE_KEY, PRODUCE_VERSION_MAX};
use super::topic_id_requests::{self, TOPIC_IDS_FROM};
use super::wire::{begin_frame, end_frame};
use super::{bounds, share};
use crate::model::release::FeatureLevel;

pub use super::decode_error::DecodeError;

const OFFSET_COMMIT_KEY: i16 = 8;
const OFFSET_FETCH_KEY: i16 = 9;

/// Kafka's tools recognize the consumer protocol (KIP-848) by level 1 of this feature.
pub const GROUP_VERSION: &str = "group.version";
/// Clients speak the second version of transactions (KIP-890) at level 2 of this feature.
pub const TRANSACTION_VERSION: &str = "transaction.version";
/// Kafka's tools recognize share groups with dead letters (KIP-1191) by level 2 of this feature.
pub const SHARE_VERSION: &str = "share.version";
/// The feature that tells Kafka's tools the cluster's level.
pub const LEVEL_FEATURE: &str = "hutong.level";
/// The first version of ApiVersions that lists features.
const FEATURES_FROM: i16 = 4;

/// The key of ApiVersions.
pub const API_VERSIONS_KEY: i16 = 18;

/// An API, and the versions of it that are offered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ApiRange {
    /// The API key.
    pub key: i16,
    /// The name in the protocol guide.
    pub name: &'static str,
    /// The lowest version advertised.
    pub min: i16,
    /// The lowest version that is accepted. Only for Produce is it higher than `min`.
    pub accepted_min: i16,
    /// The highest version, which is both advertised and accepted.
    pub max: i16,
    /// The first version in the flexible encoding.
    pub flexible_from: i16,
}

const fn range(key: i16, name: &'static str, min: i16, max: i16, flexible_from: i16) -> ApiRange {
    ApiRange { key, name, min, accepted_min: min, max, flexible_from }
}

const NOT_OFFERED: u8 = u8::MAX;

/// The index in `APIS` for each key. On the hot path, this saves a search.
const INDEX_BY_KEY: [u8; 128] = {
    let mut index = [NOT_OFFERED; 128];
    let mut at = 0;
    while at < APIS.len() {
        index[APIS[at].key as usize] = at as u8;
        at += 1;
    }
    index
};

/// The API with this key, if it is offered.
#[inline]
pub fn api(key: i16) -> Option<&'static ApiRange> {
    let index = *INDEX_BY_KEY.get(usize::try_from(key).ok()?)?;
    APIS.get(usize::from(index))
}

/// The index of an API in [`APIS`], for tables with one line for each API.
#[inline]
pub fn api_index(key: i16) -> Option<usize> {
    let index = usize::from(*INDEX_BY_KEY.get(usize::try_from(key).ok()?)?);
    (index < APIS.len()).then_some(index)
}

/// The index of Produce in [`APIS`].
pub const PRODUCE_INDEX: usize = INDEX_BY_KEY[PRODUCE_KEY as usize] as usize;
/// The index of Fetch in [`APIS`].
pub const FETCH_INDEX: usize = INDEX_BY_KEY[1] as usize;
/// The index of SaslAuthenticate in [`APIS`].
pub const SASL_AUTHENTICATE_INDEX: usize = INDEX_BY_KEY[36] as usize;

/// Whether this version of this API is accepted.
#[inline]
pub fn is_offered(key: i16, version: i16) -> bool {
    api(key).is_some_and(|api| (api.accepted_min..=api.max).contains(&version))
}

/// Whether this version uses the flexible encoding, with compact lengths and tagged fields.
#[inline]
pub fn is_flexible(key: i16, version: i16) -> bool {
    api(key).is_some_and(|api| version >= api.flexible_from)
}

macro_rules! requests {
    ($(
        $key:literal $name:ident $type:ident $min:literal..=$max:literal
        flexible from $flexible:expr,
    )*) => {
        /// Everything that this broker supports, by ascending key.
        pub const APIS: &[ApiRange] = &[
            // Old librdkafka compresses only for brokers that advertise version 0.
            ApiRange {
                key: PRODUCE_KEY,
                name: "Produce",
                min: 0,
                accepted_min: 3,
                max: PRODUCE_VERSION_MAX,
                flexible_from: PRODUCE_FLEXIBLE_FROM,
            },
            $(range($key, stringify!($name), $min, $max, $flexible),)*
        ];

        /// A request of any API but Produce. Strings and bytes in it share the frame's memory.
        #[derive(Clone, Debug, PartialEq)]
        pub enum Request {
            $(
                #[doc = concat!("`", stringify!($name), "`, API key ", stringify!($key), ".")]
                $name(messages::$type),
            )*
        }

        #[cfg(test)]
        impl Request {
            /// The default request of each API, with its key.
            pub(super) fn defaults() -> Vec<(i16, Request)> {
                vec![$(($key, Request::$name(Default::default())),)*]
            }

            /// The body as the crate encodes it.
            pub(super) fn body(&self, version: i16) -> anyhow::Result<Vec<u8>> {
                let mut out = Vec::new();
                match self {
                    $(Request::$name(request) => request.encode(&mut out, version)?,)*
                }
                Ok(out)
            }

            /// The header version and the versions that the crate gives this API.
            pub(super) fn crate_versions(key: i16, version: i16) -> (i16, i16, i16) {
                use kafka_protocol::protocol::Message;
                match key {
                    $($key => {
                        type Type = messages::$type;
                        (Type::header_version(version), Type::VERSIONS.min, Type::VERSIONS.max)
                    })*
                    _ => panic!("API {key} is not in the list of requests"),
                }
            }
        }

        fn decode_body(key: i16, version: i16, body: &mut Bytes) -> Result<Request, DecodeError> {
            match key {
                $($key => messages::$type::decode(body, version).map(Request::$name),)*
                _ => return Err(DecodeError::UnknownApi(key)),
            }
            // The bounds check doesn't catch strings that aren't UTF-8, and tags in wrong versions.
            .map_err(|_| DecodeError::Malformed("the request does not follow its schema"))
        }
    };
}

requests! {
    1 Fetch FetchRequest 4..=16 flexible from 12,
    2 ListOffsets ListOffsetsRequest 1..=10 flexible from 6,
    3 Metadata MetadataRequest 0..=13 flexible from 9,
    8 OffsetCommit OffsetCommitRequest 2..=10 flexible from 8,
    9 OffsetFetch OffsetFetchRequest 1..=10 flexible from 6,
    10 FindCoordinator FindCoordinatorRequest 0..=6 flexible from 3,
    11 JoinGroup JoinGroupRequest 0..=9 flexible from 6,
    12 Heartbeat HeartbeatRequest 0..=4 flexible from 4,
    13 LeaveGroup LeaveGroupRequest 0..=5 flexible from 4,
    14 SyncGroup SyncGroupRequest 0..=5 flexible from 4,
    15 DescribeGroups DescribeGroupsRequest 0..=6 flexible from 5,
    16 ListGroups ListGroupsRequest 0..=5 flexible from 3,
    17 SaslHandshake SaslHandshakeRequest 0..=1 flexible from i16::MAX,
    18 ApiVersions ApiVersionsRequest 0..=4 flexible from 3,
    19 CreateTopics CreateTopicsRequest 2..=7 flexible from 5,
    20 DeleteTopics DeleteTopicsRequest 1..=6 flexible from 4,
    21 DeleteRecords DeleteRecordsRequest 0..=2 flexible from 2,
    22 InitProducerId InitProducerIdRequest 0..=5 flexible from 2,
    23 OffsetForLeaderEpoch OffsetForLeaderEpochRequest 2..=4 flexible from 4,
    // Later versions are for Kafka's own brokers, yet some clients would send them.
    24 AddPartitionsToTxn AddPartitionsToTxnRequest 0..=3 flexible from 3,
    25 AddOffsetsToTxn AddOffsetsToTxnRequest 0..=4 flexible from 3,
    26 EndTxn EndTxnRequest 0..=5 flexible from 3,
    27 WriteTxnMarkers WriteTxnMarkersRequest 1..=1 flexible from 1,
    28 TxnOffsetCommit TxnOffsetCommitRequest 0..=5 flexible from 3,
    29 DescribeAcls DescribeAclsRequest 1..=3 flexible from 2,
    30 CreateAcls CreateAclsRequest 1..=3 flexible from 2,
    31 DeleteAcls DeleteAclsRequest 1..=3 flexible from 2,
    32 DescribeConfigs DescribeConfigsRequest 1..=4 flexible from 4,
    33 AlterConfigs AlterConfigsRequest 0..=2 flexible from 2,
    34 AlterReplicaLogDirs AlterReplicaLogDirsRequest 1..=2 flexible from 2,
    35 DescribeLogDirs DescribeLogDirsRequest 1..=4 flexible from 2,
    36 SaslAuthenticate SaslAuthenticateRequest 0..=2 flexible from 2,
    37 CreatePartitions CreatePartitionsRequest 0..=3 flexible from 2,
    42 DeleteGroups DeleteGroupsRequest 0..=2 flexible from 2,
    43 ElectLeaders ElectLeadersRequest 0..=2 flexible from 2,
    44 IncrementalAlterConfigs IncrementalAlterConfigsRequest 0..=1 flexible from 1,
    45 AlterPartitionReassignments AlterPartitionReassignmentsRequest 0..=1 flexible from 0,
    46 ListPartitionReassignments ListPartitionReassignmentsRequest 0..=0 flexible from 0,
    47 OffsetDelete OffsetDeleteRequest 0..=0 flexible from i16::MAX,
    48 DescribeClientQuotas DescribeClientQuotasRequest 0..=1 flexible from 1,
    49 AlterClientQuotas AlterClientQuotasRequest 0..=1 flexible from 1,
    50 DescribeUserScramCredentials DescribeUserScramCredentialsRequest 0..=0 flexible from 0,
    51 AlterUserScramCredentials AlterUserScramCredentialsRequest 0..=0 flexible from 0,
    55 DescribeQuorum DescribeQuorumRequest 0..=2 flexible from 0,
    57 UpdateFeatures UpdateFeaturesRequest 0..=2 flexible from 0,
    60 DescribeCluster DescribeClusterRequest 0..=2 flexible from 0,
    61 DescribeProducers DescribeProducersRequest 0..=0 flexible from 0,
    65 DescribeTransactions DescribeTransactionsRequest 0..=0 flexible from 0,
    66 ListTransactions ListTransactionsRequest 0..=2 flexible from 0,
    68 ConsumerGroupHeartbeat ConsumerGroupHeartbeatRequest 0..=1 flexible from 0,
    69 ConsumerGroupDescribe ConsumerGroupDescribeRequest 0..=1 flexible from 0,
    74 ListConfigResources ListConfigResourcesRequest 0..=1 flexible from 0,
    75 DescribeTopicPartitions DescribeTopicPartitionsRequest 0..=0 flexible from 0,
    76 ShareGroupHeartbeat ShareGroupHeartbeatRequest 1..=1 flexible from 0,
    77 ShareGroupDescribe ShareGroupDescribeRequest 1..=1 flexible from 0,
    78 ShareFetch ShareFetchRequest 1..=2 flexible from 0,
    79 ShareAcknowledge ShareAcknowledgeRequest 1..=2 flexible from 0,
    90 DescribeShareGroupOffsets DescribeShareGroupOffsetsRequest 0..=1 flexible from 0,
    91 AlterShareGroupOffsets AlterShareGroupOffsetsRequest 0..=0 flexible from 0,
    92 DeleteShareGroupOffsets DeleteShareGroupOffsetsRequest 0..=0 flexible from 0,
}

/// Decodes the body of any request except Produce, for which it returns `UnknownApi`. First the
/// bytes are checked against the API's schema.
///
/// As in Kafka, the bytes of a string that aren't UTF-8 become U+FFFD.
///
/// `header` must come from the same frame. Frames longer than `SMALL_FRAME_BYTES_MAX` are refused,
/// with higher limits for some APIs (see `bounds`). If the version of an ApiVersions request is
/// unsupported, the caller must answer with [`api_versions_response`]. For other APIs it must close
/// the connection.
pub fn decode_request(header: &RequestHeader, frame: &Bytes) -> Result<Request, DecodeError> {
    let api_key = header.api_key;
    let api_version = header.api_version;
    if api(api_key).is_none() {
        return Err(DecodeError::UnknownApi(api_key));
    }
    if !is_offered(api_key, api_version) {
        return Err(DecodeError::UnsupportedVersion { api_key, api_version });
    }
    let body = frame.get(header.body_at..).ok_or(DecodeError::Truncated)?;
    decode_checked(api_key, api_version, frame.slice_ref(body)).or_else(|error| {
        let valid = match error {
            DecodeError::Malformed(_) => bounds::with_valid_strings(api_key, api_version, body),
            _ => None,
        };
        decode_checked(api_key, api_version, valid.ok_or(error)?.into())
    })
}

/// Checks the bounds of a body, and decodes it.
#[inline]
fn decode_checked(api_key: i16, api_version: i16, mut body: Bytes) -> Result<Request, DecodeError> {
    let ignored = body.len() - bounds::walk(api_key, api_version, &body)?;
    let request = match decode_by_hand(api_key, api_version, &mut body)? {
        Some(request) => request,
        None => decode_body(api_key, api_version, &mut body)?,
    };
    if body.remaining() != ignored {
        return Err(DecodeError::Malformed("the request ends elsewhere than its schema says"));
    }
    Ok(request)
}

/// Decodes a request of a version that the crate doesn't support.
fn decode_by_hand(
    api_key: i16,
    api_version: i16,
    body: &mut Bytes,
) -> Result<Option<Request>, DecodeError> {
    if !is_read_by_hand(api_key, api_version) {
        return Ok(None);
    }
    let (request, bytes) = if share::KEYS.contains(&api_key) {
        // The `kafka_protocol` crate reads this version of a share group's request as the
        // previous one, which lacks a few flags.
        let mut earlier = share::without_flags(api_key, body)?;
        let request = decode_body(api_key, api_version - 1, &mut earlier)?;
        (request, body.len() - earlier.len())
    } else if api_key == OFFSET_COMMIT_KEY {
        let (request, bytes) = topic_id_requests::offset_commit(body)?;
        (Request::OffsetCommit(request), bytes)
    } else {
        let (request, bytes) = topic_id_requests::offset_fetch(body)?;
        (Request::OffsetFetch(request), bytes)
    };
    body.advance(bytes);
    Ok(Some(request))
}

/// Whether requests of this version are decoded here, because the `kafka_protocol` crate doesn't
/// support them.
pub(super) fn is_read_by_hand(api_key: i16, api_version: i16) -> bool {
    match api_key {
        OFFSET_COMMIT_KEY | OFFSET_FETCH_KEY => api_version >= TOPIC_IDS_FROM,
        share::FETCH_KEY | share::ACKNOWLEDGE_KEY => api_version >= share::FLAGS_FROM,
        share::DESCRIBE_OFFSETS_KEY => api_version >= share::LAG_FROM,
        _ => false,
    }
}

/// The crate could not encode a response. A field is set that doesn't exist in this version, or
/// something is too long. This is always a bug of the broker, whatever the client has sent.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("the response to API {api_key} version {api_version} can't be encoded: {reason}")]
pub struct EncodeError {
    /// The API of the request.
    pub api_key: i16,
    /// The version of the response.
    pub api_version: i16,
    /// The crate's own message.
    pub reason: String,
}

/// Appends the response to the request with this header, as a whole frame with its length prefix.
/// It has the request's version. On an error, `out` is unchanged.
///
/// If an ApiVersions request has a version that isn't offered, the response has version 0. Only
/// that one is certain to be understood.
pub fn encode_response<M: Encodable + HeaderVersion>(
    out: &mut Vec<u8>,
    header: &RequestHeader,
    response: &M,
) -> Result<(), EncodeError> {
    let api_key = header.api_key;
    let from_the_future = api_key == API_VERSIONS_KEY && !is_offered(api_key, header.api_version);
    let version = if from_the_future { 0 } else { header.api_version };
    let flexible_header = M::header_version(version) >= 1;
    let frame_at = begin_frame(out, header.correlation_id, flexible_header);
    if let Err(error) = response.encode(out, version) {
        out.truncate(frame_at);
        return Err(EncodeError { api_key, api_version: version, reason: error.to_string() });
    }
    end_frame(out, frame_at, 0);
    Ok(())
}

/// The response to an ApiVersions request of this version, with the whole table, this
/// error, and the cluster's level if it is known.
///
/// If the version isn't offered, the error is always `UNSUPPORTED_VERSION`. Features are tagged
/// fields, and librdkafka before 2.2.0 can't skip those. So version 3, which is its highest, has
/// none.
pub fn api_versions_response(version: i16, error: i16, level: Option<u16>) -> ApiVersionsResponse {
    let offered = is_offered(API_VERSIONS_KEY, version);
    let unsupported = super::error_code::ErrorCode::UNSUPPORTED_VERSION.code();
    // The answer to an unsupported version only lists ApiVersions itself, as in Kafka (KIP-511).
    // Given the whole table, franz-go doesn't ask again, and so never learns the features.
    let ranges = APIS.iter().filter(|api| offered || api.key == API_VERSIONS_KEY);
    let ranges = ranges.map(|api| {
        ApiVersion::default()
            .with_api_key(api.key)
            .with_min_version(api.min)
            .with_max_version(api.max)
    });
    let mut response = ApiVersionsResponse::default()
        .with_error_code(if offered { error } else { unsupported })
        .with_api_keys(ranges.collect());
    if offered && version >= FEATURES_FROM {
        add_feature(&mut response, GROUP_VERSION, 0..=1, 1);
        if let Some(level) = level {
            let known_levels = 1..=FeatureLevel::NEWEST.0 as i16;
            add_feature(&mut response, LEVEL_FEATURE, known_levels, level as i16);
            add_feature(&mut response, SHARE_VERSION, 0..=2, 2);
        }
        // The features' epoch must rise whenever they change. The features listed so far only
        // change with the cluster's level.
        response.finalized_features_epoch = level.map_or(0, i64::from);
    }
    response
}

/// Adds `transaction.version` to a response that lists features. `epoch` becomes the epoch of all
/// features, so it must rise whenever one of them changes.
pub fn add_transaction_version(response: &mut ApiVersionsResponse, finalized: i16, epoch: i64) {
    if !response.supported_features.is_empty() {
        add_feature(response, TRANSACTION_VERSION, 0..=2, finalized);
        response.finalized_features_epoch = epoch;
    }
}

fn add_feature(
    response: &mut ApiVersionsResponse,
    name: &'static str,
    supported: RangeInclusive<i16>,
    finalized: i16,
) {
    let name = StrBytes::from_static_str(name);
    response.supported_features.push(
        SupportedFeatureKey::default()
            .with_name(name.clone())
            .with_min_version(*supported.start())
            .with_max_version(*supported.end()),
    );
    // Level 0 means "off", and Kafka leaves it out.
    if finalized > 0 {
        response.finalized_features.push(
            FinalizedFeatureKey::default()
                .with_name(name)
                .with_max_version_level(finalized)
                .with_min_version_level(finalized),
        );
    }
}

/// Whether Kafka accepts this software name or version of a client (ApiVersions v3 and later). It
/// must consist of letters, digits, dots and dashes, with a letter or digit at both ends. The
/// answer to any other is `INVALID_REQUEST`.
pub fn is_valid_software_name(name: &str) -> bool {
    let bytes = name.as_bytes();
    let ends = [bytes.first(), bytes.last()];
    ends.iter().all(|end| end.is_some_and(u8::is_ascii_alphanumeric))
        && bytes.iter().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-'))
}
