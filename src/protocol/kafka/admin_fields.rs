//! The tagged fields by which commands make sure of what they read and change. Kafka's brokers skip
//! tags that they don't know.

/// Empty in a Metadata request. The response then has one byte, which is 1 if the broker is the
/// controller that it names, and is in touch with a majority. So it knows of all changes.
pub const UP_TO_DATE_TAG: i32 = 10_002;

/// Empty in DescribeAcls, CreateAcls and DeleteAcls. The request then also works while ACLs are
/// off, so that they can be made right before they count.
pub const EVEN_IF_OFF_TAG: i32 = 10_002;
