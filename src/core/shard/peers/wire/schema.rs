//! The bytes of requests about the registry's topic, and of their answers.
//! `docs/dev/peer-protocol.md` shows them.

use bytes::Bytes;

use crate::shard::boundary::schemas::{LogAnswer, LogPart, LogRequest, RegistryTopic, Writer};
use crate::shard::peers::wire::fields::{NotUnderstood, PeerFields, PeerReads, put_text};

const FIND: u8 = 0;
const READ: u8 = 1;
const APPEND: u8 = 2;

const MISSING: u8 = 0;
const FOUND: u8 = 1;
const PART: u8 = 2;
const APPENDED: u8 = 3;
const OVERTAKEN: u8 = 4;
const NO_SPACE: u8 = 5;
const REFUSED: u8 = 6;
const RETRY: u8 = 7;

/// The writers, by their numbers.
const WRITERS: [Writer; 3] = [Writer::Registry, Writer::Mirror, Writer::Clients];

impl LogRequest {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            LogRequest::Find { create } => out.extend([FIND, (*create).into()]),
            LogRequest::Read { topic, from } => {
                out.push(READ);
                out.extend(topic.0);
                out.extend(from.to_le_bytes());
            }
            LogRequest::Append { topic, end, batch } => {
                out.push(APPEND);
                out.extend(topic.0);
                out.extend(end.to_le_bytes());
                out.extend_from_slice(batch);
            }
        }
    }

    pub(crate) fn decode(bytes: &Bytes) -> Result<LogRequest, NotUnderstood> {
        let mut reader = PeerFields::new(bytes);
        Ok(match reader.u8()? {
            FIND => LogRequest::Find { create: reader.u8()? != 0 },
            READ => LogRequest::Read { topic: reader.topic_id()?, from: reader.i64()? },
            APPEND => LogRequest::Append {
                topic: reader.topic_id()?,
                end: reader.i64()?,
                batch: bytes.slice_ref(reader.rest),
            },
            _ => return Err(NotUnderstood),
        })
    }
}

impl LogAnswer {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            LogAnswer::Found(None) => out.push(MISSING),
            LogAnswer::Found(Some(topic)) => {
                out.push(FOUND);
                topic.encode(out);
            }
            LogAnswer::Read(LogPart { topic, batches, next, end }) => {
                out.push(PART);
                topic.encode(out);
                out.extend(next.to_le_bytes());
                out.extend(end.to_le_bytes());
                out.extend_from_slice(batches);
            }
            LogAnswer::Appended => out.push(APPENDED),
            LogAnswer::Overtaken => out.push(OVERTAKEN),
            LogAnswer::NoSpace => out.push(NO_SPACE),
            LogAnswer::Refused(why) => {
                out.push(REFUSED);
                put_text(why, out);
            }
            LogAnswer::Retry(why) => {
                out.push(RETRY);
                put_text(why, out);
            }
        }
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<LogAnswer, NotUnderstood> {
        let mut reader = PeerFields::new(bytes);
        Ok(match reader.u8()? {
            MISSING => LogAnswer::Found(None),
            FOUND => LogAnswer::Found(Some(RegistryTopic::decode(&mut reader)?)),
            PART => LogAnswer::Read(LogPart {
                topic: RegistryTopic::decode(&mut reader)?,
                next: reader.i64()?,
                end: reader.i64()?,
                batches: Bytes::copy_from_slice(reader.rest),
            }),
            APPENDED => LogAnswer::Appended,
            OVERTAKEN => LogAnswer::Overtaken,
            NO_SPACE => LogAnswer::NoSpace,
            REFUSED => LogAnswer::Refused(reader.text()?),
            RETRY => LogAnswer::Retry(reader.text()?),
            _ => return Err(NotUnderstood),
        })
    }
}

impl RegistryTopic {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.id.0);
        out.extend(self.group.0.to_le_bytes());
        out.push(self.writer as u8);
        out.extend(self.restores.to_le_bytes());
        out.push(self.was_promoted.into());
    }

    fn decode(reader: &mut PeerFields<'_>) -> Result<RegistryTopic, NotUnderstood> {
        Ok(RegistryTopic {
            id: reader.topic_id()?,
            group: reader.group()?,
            writer: *WRITERS.get(usize::from(reader.u8()?)).ok_or(NotUnderstood)?,
            restores: reader.u32()?,
            was_promoted: reader.u8()? != 0,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::peers::hello::tests::encoded;
    use hutong_protocol::model::ids::{RaftGroupId, TopicId};

    const ID: TopicId = TopicId([7; 16]);

    #[test]
    fn requests_come_back_as_they_were() {
        for request in [
            LogRequest::Find { create: true },
            LogRequest::Read { topic: ID, from: 5 },
            LogRequest::Append { topic: ID, end: 1 << 40, batch: Bytes::from_static(b"batch") },
        ] {
            let bytes = Bytes::from(encoded(|out| request.encode(out)));
            assert_eq!(LogRequest::decode(&bytes), Ok(request));
            assert_eq!(LogRequest::decode(&bytes.slice(..1)), Err(NotUnderstood));
        }
    }

    #[test]
    fn answers_come_back_as_they_were() {
        let group = RaftGroupId(3);
        let topic =
            |writer| RegistryTopic { id: ID, group, writer, restores: 2, was_promoted: true };
        let batches = Bytes::from_static(b"batches");
        let others = [
            LogAnswer::Found(None),
            LogAnswer::Read(LogPart { topic: topic(Writer::Mirror), batches, next: 4, end: 9 }),
            LogAnswer::Appended,
            LogAnswer::Overtaken,
            LogAnswer::NoSpace,
            LogAnswer::Refused("no".into()),
            LogAnswer::Retry("later".into()),
        ];
        let found = WRITERS.map(|writer| LogAnswer::Found(Some(topic(writer))));
        for answer in found.into_iter().chain(others) {
            assert_eq!(LogAnswer::decode(&encoded(|out| answer.encode(out))), Ok(answer));
        }
        assert_eq!(LogAnswer::decode(&[]), Err(NotUnderstood));
    }
}
