//! The tagged field by which DescribeCluster lists the clients of one broker, in the notation of
//! `model::codec`. A broker that doesn't know the field skips it, and describes the cluster.
//!
//! The list comes in pages, so that ten thousand connections don't hold a shard up.

use kafka_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};

use crate::model::codec::{
    DecodeError, Reader, put_list, put_option, put_text, read_list, read_text,
};

const TAG: i32 = 10_000;

/// Only the size of the field bounds its lists and texts, so a later release may raise its limits.
const ANY: usize = usize::MAX;

/// The clients that a request asks for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WantedClients {
    /// Only those that write or read this topic. Their other topics are left out.
    pub topic: Option<String>,
    /// Only those of this user, who is named without `User:`.
    pub user: Option<String>,
    /// 0 for the first page, and otherwise the `next` of the page before.
    pub from: u64,
}

/// A part of a broker's list of clients.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientPage {
    /// All nodes of the cluster, also those that a client of this listener is never told of.
    pub nodes: Vec<u32>,
    pub clients: Vec<DescribedClient>,
    /// Where the next page begins, unless this is the last one.
    pub next: Option<u64>,
}

/// Who a client is. It has chosen all of this itself, except for the user and the address.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientIdentity {
    pub client_id: String,
    pub user: String,
    pub address: String,
    /// Empty if the client hasn't named its library (KIP-511).
    pub library: String,
    pub version: String,
}

/// A client, with the topics that it has used.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DescribedClient {
    pub identity: ClientIdentity,
    /// How many of its connections are open. 0 for a client that has disconnected.
    pub connections: u32,
    pub writes: Vec<TopicUse>,
    pub reads: Vec<TopicUse>,
    /// Whether it has used more topics than the broker counts.
    pub has_more_topics: bool,
}

/// The records that a client has written to a topic, or those that it has read there.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicUse {
    pub topic: String,
    /// Whether the topic is in the trash. Another topic may have its name now.
    pub is_deleted: bool,
    pub bytes: u64,
    pub bytes_per_second: u64,
    /// The time since the last record. `None` for a consumer that has got none yet.
    pub idle_ms: Option<u64>,
}

impl WantedClients {
    /// The request that asks for these clients.
    pub fn request(&self) -> DescribeClusterRequest {
        let mut out = Vec::from(self.from.to_le_bytes());
        put_option(&mut out, self.topic.as_deref(), put_text);
        put_option(&mut out, self.user.as_deref(), put_text);
        DescribeClusterRequest::default().with_unknown_tagged_field(TAG, out.into())
    }

    /// The clients that a request asks for, if it has the field.
    pub fn of(request: &DescribeClusterRequest) -> Option<Result<WantedClients, DecodeError>> {
        let field = request.unknown_tagged_fields.get(&TAG)?;
        Some(WantedClients::read(&mut Reader::new(field)))
    }

    fn read(reader: &mut Reader<'_>) -> Result<WantedClients, DecodeError> {
        Ok(WantedClients {
            from: reader.u64()?,
            topic: reader.option(read_text)?,
            user: reader.option(read_text)?,
        })
    }
}

impl ClientPage {
    /// Adds the page to a response.
    pub fn tag(&self, response: &mut DescribeClusterResponse) {
        let mut out = Vec::new();
        put_option(&mut out, self.next, |out, next| out.extend(next.to_le_bytes()));
        put_list(&mut out, &self.nodes, |out, node| out.extend(node.to_le_bytes()));
        put_list(&mut out, &self.clients, |out, client| client.put(out));
        response.unknown_tagged_fields.insert(TAG, out.into());
    }

    /// The page in a response. `None` if the broker doesn't know the field.
    pub fn of(response: &DescribeClusterResponse) -> Option<Result<ClientPage, DecodeError>> {
        let field = response.unknown_tagged_fields.get(&TAG)?;
        Some(ClientPage::read(&mut Reader::new(field)))
    }

    fn read(reader: &mut Reader<'_>) -> Result<ClientPage, DecodeError> {
        Ok(ClientPage {
            next: reader.option(Reader::u64)?,
            nodes: read_list(reader, ANY, Reader::u32)?,
            clients: read_list(reader, ANY, DescribedClient::read)?,
        })
    }
}

impl DescribedClient {
    fn put(&self, out: &mut Vec<u8>) {
        let ClientIdentity { client_id, user, address, library, version } = &self.identity;
        for text in [client_id, user, address, library, version] {
            put_text(out, text);
        }
        out.extend(self.connections.to_le_bytes());
        for uses in [&self.writes, &self.reads] {
            put_list(out, uses, |out, used| used.put(out));
        }
        out.push(self.has_more_topics.into());
    }

    fn read(reader: &mut Reader<'_>) -> Result<DescribedClient, DecodeError> {
        Ok(DescribedClient {
            identity: ClientIdentity {
                client_id: read_text(reader)?,
                user: read_text(reader)?,
                address: read_text(reader)?,
                library: read_text(reader)?,
                version: read_text(reader)?,
            },
            connections: reader.u32()?,
            writes: read_list(reader, ANY, TopicUse::read)?,
            reads: read_list(reader, ANY, TopicUse::read)?,
            has_more_topics: reader.boolean()?,
        })
    }
}

impl TopicUse {
    fn put(&self, out: &mut Vec<u8>) {
        put_text(out, &self.topic);
        out.push(self.is_deleted.into());
        out.extend([self.bytes, self.bytes_per_second].map(u64::to_le_bytes).as_flattened());
        put_option(out, self.idle_ms, |out, ms| out.extend(ms.to_le_bytes()));
    }

    fn read(reader: &mut Reader<'_>) -> Result<TopicUse, DecodeError> {
        Ok(TopicUse {
            topic: read_text(reader)?,
            is_deleted: reader.boolean()?,
            bytes: reader.u64()?,
            bytes_per_second: reader.u64()?,
            idle_ms: reader.option(Reader::u64)?,
        })
    }
}
