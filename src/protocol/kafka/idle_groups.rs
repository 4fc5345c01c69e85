//! The tagged field with which ListGroups asks for how long each group has been idle, and with
//! which its response tells that in milliseconds. Kafka skips tags that it doesn't know.

use std::time::Duration;

use kafka_protocol::messages::ListGroupsRequest;
use kafka_protocol::messages::list_groups_response::ListedGroup;

const TAG: i32 = 10_000;

/// Makes a request ask for the idle times.
pub fn ask(request: &mut ListGroupsRequest) {
    request.unknown_tagged_fields.insert(TAG, Default::default());
}

/// Whether a request asks for the idle times.
pub fn is_asked(request: &ListGroupsRequest) -> bool {
    request.unknown_tagged_fields.contains_key(&TAG)
}

/// Tells that a group has had no member and no commit for at least so long.
pub fn tell(group: &mut ListedGroup, idle_ms: u64) {
    group.unknown_tagged_fields.insert(TAG, idle_ms.to_le_bytes().to_vec().into());
}

/// For how long a group has been idle. `None` if it is in use, or if the broker doesn't know.
pub fn of(group: &ListedGroup) -> Option<Duration> {
    let bytes = group.unknown_tagged_fields.get(&TAG)?.first_chunk()?;
    Some(Duration::from_millis(u64::from_le_bytes(*bytes)))
}
