//! Lists the clients of this shard, by a tagged field of DescribeCluster.

use kafka_protocol::messages::{ApiKey, DescribeClusterResponse};

use crate::metadata::DecodeError;
use crate::shard::api::admin::{Admin, EntryRefusal, text};
use crate::shard::boundary::request_ids::RequestContext;
use crate::shard::clients::connections::{Flows, ListedClient};
use hutong_protocol::kafka::client_fields::{
    ClientIdentity, ClientPage, DescribedClient, TopicUse, WantedClients,
};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::limits::CLIENTS_PAGE_ITEMS;

impl Admin<'_> {
    /// Answers a request for a page of clients.
    pub(super) fn list_clients(
        &mut self,
        request_context: RequestContext,
        wanted: Result<WantedClients, DecodeError>,
    ) {
        let mut response = DescribeClusterResponse::default();
        match self.page_of_clients(wanted) {
            Ok(page) => page.tag(&mut response),
            Err((code, why)) => {
                (response.error_code, response.error_message) = (code.code(), Some(text(&why)));
            }
        }
        self.connections.respond(request_context, &response);
    }

    fn page_of_clients(
        &self,
        wanted: Result<WantedClients, DecodeError>,
    ) -> Result<ClientPage, EntryRefusal> {
        // DescribeCluster itself needs no right. The list of clients needs the same right as the
        // list of users.
        let rights = self.rights().for_api(ApiKey::DescribeUserScramCredentials);
        rights.cluster().map_err(|code| (code, rights.message(code)))?;
        let wanted = wanted.map_err(|why| (ErrorCode::INVALID_REQUEST, why.to_string()))?;
        let nodes = self.cluster.addresses().iter().map(|address| address.node.0).collect();
        let mut page = ClientPage { nodes, ..ClientPage::default() };
        let mut items = 0;
        for listed in self.connections.clients_from(wanted.from) {
            if items >= CLIENTS_PAGE_ITEMS {
                page.next = Some(listed.place);
                break;
            }
            // Clients that the filter leaves out also count towards the page's size, since
            // examining them takes time.
            items += 1 + listed.activity.allocated_flows();
            page.clients.extend(self.describe_client(&listed, &wanted));
        }
        Ok(page)
    }

    /// Describes a client. `None` if it doesn't match the filter, or has yet to log in.
    fn describe_client(
        &self,
        listed: &ListedClient<'_>,
        wanted: &WantedClients,
    ) -> Option<DescribedClient> {
        let activity = listed.activity;
        let user = match listed.connection {
            Some(connection) => self.sessions.known_client(connection)?.user(),
            None => &activity.identity.user,
        };
        if wanted.user.as_ref().is_some_and(|wanted| wanted != user) {
            return None;
        }
        let [writes, reads] =
            [&activity.writes, &activity.reads].map(|flows| self.describe_flows(flows, wanted));
        let has_more_topics = activity.writes.lacks_some || activity.reads.lacks_some;
        let may_use_topic = !writes.is_empty() || !reads.is_empty() || has_more_topics;
        (wanted.topic.is_none() || may_use_topic).then(|| DescribedClient {
            identity: ClientIdentity { user: user.to_owned(), ..activity.identity.clone() },
            connections: listed.connection.is_some().into(),
            writes,
            reads,
            has_more_topics,
        })
    }

    /// A client's use of those topics that match the filter, and that the asking client may
    /// describe. Topics that were purged are left out, since their names are no longer known.
    fn describe_flows(&self, flows: &Flows, wanted: &WantedClients) -> Vec<TopicUse> {
        let catalog = &self.control.catalog;
        let now = self.connections.now();
        let uses = flows.iter().filter_map(|flow| {
            let name = &*catalog.stored_topic(&flow.topic)?.name;
            let is_wanted = wanted.topic.as_ref().is_none_or(|wanted| wanted == name);
            (is_wanted && self.rights().sees_topic(name)).then(|| TopicUse {
                topic: name.to_owned(),
                is_deleted: catalog.topic_by_id(&flow.topic).is_none(),
                bytes: flow.bytes(),
                bytes_per_second: flow.bytes_per_second(now),
                idle_ms: flow.idle(now).map(|idle| idle.as_millis() as u64),
            })
        });
        uses.collect()
    }
}
