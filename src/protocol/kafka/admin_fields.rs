//! The tagged fields by which Hutong's commands make sure that they read current data, and may
//! change ACLs that are off. Kafka's brokers skip tags that they don't know.

/// An empty field with this tag in a Metadata request asks whether the broker is up to date. The
/// response then has one byte, which is 1 if the broker is the controller that it names, and is in
/// touch with a majority.
pub const UP_TO_DATE_TAG: i32 = 10_002;

/// An empty field with this tag makes DescribeAcls, CreateAcls and DeleteAcls work while ACLs are
/// off, so that a super user can prepare them before they are enforced.
pub const EVEN_IF_OFF_TAG: i32 = 10_002;
