//! The tagged field of Metadata by which a client asks for its own rights on names that need not be
//! topics. The schema registry does that for its subjects.
//!
//! Kafka's own field for authorized operations would log a denial for each hidden name, and could
//! create topics. The bytes are in the notation of `model::codec`:
//!
//! ```text
//! request:  names u32, each: string
//! response: no ACL limits the client u8 | operations on the cluster u16 | names u32, each: u16
//! ```

use kafka_protocol::messages::{MetadataRequest, MetadataResponse};

use crate::limits::{RIGHTS_NAMES_MAX, SMALL_FRAME_BYTES_MAX};
use crate::model::codec::{DecodeError, Reader, put_list, put_text, read_list};
use crate::security::acl::Operation;

const RIGHTS_TAG: i32 = 10_010;

/// A request for the client's rights on the cluster and on these names, as if they were those of
/// topics. It needs version 9 or a later one, and may have up to [`RIGHTS_NAMES_MAX`] names.
pub fn ask(names: &[&str]) -> MetadataRequest {
    let mut field = Vec::new();
    put_list(&mut field, names, |out, name| put_text(out, name));
    MetadataRequest::default()
        .with_topics(Some(Vec::new()))
        .with_allow_auto_topic_creation(false)
        .with_unknown_tagged_field(RIGHTS_TAG, field.into())
}

/// The names that a request asks about. `None` if it has no such field, or an invalid one.
pub fn asked_names(request: &MetadataRequest) -> Option<Vec<&str>> {
    let mut reader = Reader::new(request.unknown_tagged_fields.get(&RIGHTS_TAG)?);
    read_list(&mut reader, RIGHTS_NAMES_MAX, |reader| reader.text(SMALL_FRAME_BYTES_MAX)).ok()
}

/// A client's rights. Each number has bit n for the operation with code n.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Granted {
    /// Whether ACLs are off, or the client is a super user.
    pub is_unlimited: bool,
    pub cluster: u16,
    /// In the order of the request's names.
    pub names: Vec<u16>,
}

impl Granted {
    /// The rights that a response tells of. `None` if its broker doesn't know the field.
    pub fn of(response: &MetadataResponse) -> Option<Granted> {
        Granted::decode(response.unknown_tagged_fields.get(&RIGHTS_TAG)?).ok()
    }

    /// Adds the rights to a response.
    pub fn tag(&self, response: &mut MetadataResponse) {
        let mut field = vec![self.is_unlimited.into()];
        field.extend(self.cluster.to_le_bytes());
        put_list(&mut field, &self.names, |out, bits| out.extend(bits.to_le_bytes()));
        response.unknown_tagged_fields.insert(RIGHTS_TAG, field.into());
    }

    /// Whether the client may do this on the cluster.
    pub fn on_cluster(&self, operation: Operation) -> bool {
        self.cluster & operation.bit() != 0
    }

    /// Whether the client may do this on the request's name with this index.
    pub fn on_name(&self, index: usize, operation: Operation) -> bool {
        self.names.get(index).is_some_and(|bits| bits & operation.bit() != 0)
    }

    fn decode(field: &[u8]) -> Result<Granted, DecodeError> {
        let mut reader = Reader::new(field);
        let is_unlimited = reader.boolean()?;
        let cluster = reader.u16()?;
        let names = read_list(&mut reader, RIGHTS_NAMES_MAX, |reader| reader.u16())?;
        Ok(Granted { is_unlimited, cluster, names })
    }
}
