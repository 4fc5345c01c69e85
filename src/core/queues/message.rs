//! A coordinator asks the leaders of partitions how far a share group has come. This is the only
//! message about queues between Raft groups. `docs/dev/peer-protocol.md` has its bytes.

use super::record::QueueId;
use hutong_protocol::kafka::share_offsets::QueueState;
use hutong_protocol::model::codec::{DecodeError, Reader, put_list, put_option, read_list};
use hutong_protocol::model::ids::RaftGroupId;

/// How many queues one message is about at most.
pub const QUEUES_PER_MESSAGE: usize = 10_000;

/// A queue as the coordinator's catalog has it, which may be ahead of the leader's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AskedQueue {
    pub id: QueueId,
    /// The start offset that an administrator has set for the queue, as the pair of that change's
    /// catalog version and the offset.
    pub altered: Option<(u64, i64)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueueMessage {
    /// Asks for the state of these queues. The answer goes to the leader of the Raft group `from`.
    Question { from: RaftGroupId, request: u64, queues: Vec<AskedQueue> },
    /// The state of each queue that was asked about, or `None` for a queue that hasn't begun.
    Answer { request: u64, queues: Vec<(QueueId, Option<QueueState>)> },
}

impl QueueMessage {
    /// The message's bytes.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        match self {
            QueueMessage::Question { from, request, queues } => {
                out.push(1);
                out.extend(request.to_le_bytes());
                out.extend(from.0.to_le_bytes());
                put_list(&mut out, queues, |out, AskedQueue { id, altered }| {
                    id.encode(out);
                    put_option(out, *altered, |out, (number, offset)| {
                        out.extend(number.to_le_bytes());
                        out.extend(offset.to_le_bytes());
                    });
                });
            }
            QueueMessage::Answer { request, queues } => {
                out.push(4);
                out.extend(request.to_le_bytes());
                put_list(&mut out, queues, |out, (id, state)| {
                    id.encode(out);
                    put_option(out, state.as_ref(), |out, state| state.encode(out));
                });
            }
        }
        out
    }

    /// Reads what `encode` wrote.
    ///
    /// # Errors
    /// The bytes are cut short, too long, or of an unknown kind.
    pub fn decode(bytes: &[u8]) -> Result<QueueMessage, DecodeError> {
        let asked = |reader: &mut Reader<'_>| {
            Ok(AskedQueue {
                id: QueueId::decode(reader)?,
                altered: reader.option(|reader| Ok((reader.u64()?, reader.i64()?)))?,
            })
        };
        let reader = &mut Reader::new(bytes);
        let message = match (reader.u8()?, reader.u64()?) {
            (1, request) => {
                let from = RaftGroupId(reader.u32()?);
                let queues = read_list(reader, QUEUES_PER_MESSAGE, asked)?;
                QueueMessage::Question { from, request, queues }
            }
            // Release 0.6.0 sends the tag 3, without `QueueState::held`, if no queue holds records.
            (tag @ (3 | 4), request) => {
                let told = |reader: &mut Reader<'_>| {
                    let id = QueueId::decode(reader)?;
                    Ok((id, reader.option(|reader| QueueState::decode(reader, tag == 4))?))
                };
                QueueMessage::Answer {
                    request,
                    queues: read_list(reader, QUEUES_PER_MESSAGE, told)?,
                }
            }
            (tag, _) => return Err(DecodeError::UnknownTag { what: "message about queues", tag }),
        };
        reader.end().map(|()| message)
    }
}
