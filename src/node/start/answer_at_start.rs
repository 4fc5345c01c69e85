//! Answers other nodes while this shard waits for a repair of its own journals and isn't open yet.
//!
//! Other nodes that wait for a repair as well may need entries from this one. Without answers,
//! nodes that have all lost something would wait for each other for ever.
//!
//! The shard only says which node it belongs to, and what its files hold at a journal position that
//! another node names. The other node checks whether that is the entry it has lost.

use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use anyhow::{Result, bail};

use super::early_port::{Conversation, EarlyPort};
use crate::data_dir::{group_dir, names_in, segment_of_name};
use crate::disk::segment_source::DirSource;
use hutong_core::shard::ShardConfig;
use hutong_core::shard::peers::handshake::own_hello;
use hutong_core::shard::peers::hello::{ADMIN_CLIENT, Hello, put_hello_answer};
use hutong_core::shard::peers::refusal::refusal_of_admin_client;
use hutong_core::shard::peers::wire::Request;
use hutong_core::shard::peers::wire::repair::{
    JournalQuestion, NoSums, NotHeld, Sums, put_held, put_sums,
};
use hutong_core::shard::repair::at_start::{BEHIND_ALL, held};
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::position::Position;
use hutong_tls::NodeTls;

/// Answers other nodes on the shard's sockets, until the result is dropped.
pub(super) fn answer_at_start(
    config: &ShardConfig,
    tls: &NodeTls,
    dir: &Path,
    sockets: &[Vec<OwnedFd>],
) -> EarlyPort {
    let hello = own_hello(config);
    let dir = dir.to_path_buf();
    EarlyPort::open(tls, sockets, move || JournalAnswers {
        hello: hello.clone(),
        source: DirSource::new(&dir),
        dir: dir.clone(),
        is_welcome: false,
    })
}

/// The state of one connection.
struct JournalAnswers {
    hello: Hello,
    dir: PathBuf,
    source: DirSource,
    /// Whether the other side's hello was accepted.
    is_welcome: bool,
}

impl Conversation for JournalAnswers {
    fn answer(&mut self, request: Request<'_>) -> Result<Vec<u8>> {
        let mut payload = Vec::new();
        match request {
            Request::Hello(hello) if hello.node == ADMIN_CLIENT => {
                let answer = match refusal_of_admin_client(&self.hello, &hello) {
                    Some(why) => Err(why.into()),
                    None => Ok(self.hello.clone()),
                };
                self.is_welcome = answer.is_ok();
                put_hello_answer(&answer, &mut payload);
            }
            Request::Journal(question) if self.is_welcome => match question {
                // Before the group is open, this node doesn't know what is committed, and leads
                // nobody.
                JournalQuestion::Entry(_) | JournalQuestion::Led(..) => {}
                JournalQuestion::Sums(place) if place.at == BEHIND_ALL => {
                    let sums = self.extent(place.group)?;
                    put_sums(sums.as_ref().ok_or(NoSums::NotHere), &mut payload);
                }
                JournalQuestion::Sums(_) => put_sums(Err(NoSums::Busy), &mut payload),
                JournalQuestion::Held(place) => {
                    let found = held(&mut self.source, self.hello.segment_bytes, place);
                    let found = found.as_ref().map(|(_, bytes)| &bytes[..]);
                    put_held(found.ok_or(NotHeld::Nothing), &mut payload);
                }
            },
            // A node that waits for a repair can't use entries that it is given. It asks for those
            // it needs.
            Request::Damaged { .. } | Request::Give { .. } if self.is_welcome => {}
            _ => bail!("nothing else is answered here"),
        }
        Ok(payload)
    }
}

impl JournalAnswers {
    /// Tells where a group's journal begins, if there is one. No entry is known to be committed.
    fn extent(&self, group: RaftGroupId) -> Result<Option<Sums>> {
        let dir = group_dir(&self.dir, group);
        let names = if dir.try_exists()? { names_in(&dir)? } else { Vec::new() };
        let first = names.iter().filter_map(|name| segment_of_name(name, "segment-")).min();
        Ok(first.map(|first| {
            let start = Position(first.0 * self.hello.segment_bytes);
            Sums { start, end: start, next: BEHIND_ALL, is_damaged: false, entries: Vec::new() }
        }))
    }
}
