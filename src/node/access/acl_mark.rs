//! Notes in the data directory that the node's cluster has ACLs.
//!
//! A node learns that from the catalog, and needs other nodes to get the catalog. Until then only
//! `--peer-security required` keeps strangers from acting as nodes. So a node whose directory has
//! the mark doesn't start without that setting.

use std::io;
use std::path::Path;

use anyhow::{Context, Result};

use crate::config::{Config, ConfigError};
use crate::data_dir::{known_nodes, remove_if_there, replace_file};
use hutong_protocol::security::names::PeerSecurity;

/// The mark is an empty file, so that a full disk has room for it.
const NAME: &str = "acls-on";

/// The handle of the thread that creates and removes the file `acls-on`.
#[derive(Clone, Debug)]
pub(super) struct AclMark {
    wishes: flume::Sender<bool>,
    last_wish: bool,
}

impl AclMark {
    /// Checks the settings against the mark. A node that is alone and has no certificate needs no
    /// thread, because ACLs and a second node are never allowed together there.
    pub fn start(config: &Config) -> Result<Option<AclMark>> {
        let dir = config.data_dir.clone();
        let peers = config.security.peers;
        let is_set = dir.join(NAME).exists();
        if is_set && peers != PeerSecurity::Required {
            return Err(ConfigError::Invalid(format!(
                "this node's cluster has ACLs, and strangers could get past them as nodes: start \
                 it with --peer-security required, or remove {} if ACLs were turned off meanwhile",
                dir.join(NAME).display()
            ))
            .into());
        }
        let knows_others = || matches!(known_nodes::read(&dir), Ok(Some(_)));
        if peers == PeerSecurity::Off && config.peers.is_empty() && !knows_others() {
            return Ok(None);
        }
        let (wishes, receiver) = flume::unbounded();
        let follow = move || {
            for error in receiver.iter().filter_map(|wanted| save(&dir, wanted).err()) {
                tracing::warn!("can't update {}: {error}", dir.join(NAME).display());
            }
        };
        let thread = std::thread::Builder::new().name("acl-mark".into());
        thread.spawn(follow).context("can't start the thread that notes ACLs")?;
        Ok(Some(AclMark { wishes, last_wish: is_set }))
    }

    /// Sets or removes the mark soon. Only one shard may call this.
    pub fn keep(&mut self, wanted: bool) {
        if std::mem::replace(&mut self.last_wish, wanted) != wanted {
            // Sending can't fail, since the thread that writes `acls-on` runs as long as there is a
            // sender.
            let _ = self.wishes.send(wanted);
        }
    }
}

fn save(dir: &Path, wanted: bool) -> io::Result<()> {
    if wanted {
        return replace_file(dir, NAME, &[]);
    }
    remove_if_there(&dir.join(NAME))
}
