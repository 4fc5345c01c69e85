//! The certificates that all threads of a node share, and the rules for connections between nodes.

use std::io;
use std::net::TcpStream;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use anyhow::{Context, Result, ensure};

use super::certificates::{self, Certificates, Expiry};
use super::client::{ClientStream, ClientTls};
use super::mistakes::is_hang_up;
use super::reload;
use super::server::{HANDSHAKE_BYTE, Handshake};
use super::settings::TlsSettings;
use crate::dialer::Dialer;
use hutong_protocol::model::ids::ListenerId;
use hutong_protocol::security::names::{PeerSecurity, Protocol};

/// A handle on a node's certificates. The default is a node without TLS.
#[derive(Clone, Debug, Default)]
pub struct NodeTls(Arc<NodeTlsState>);

#[derive(Debug, Default)]
struct NodeTlsState {
    settings: TlsSettings,
    current: Mutex<Arc<Certificates>>,
    /// Shards take the lock only when this number has changed.
    reloads: AtomicU64,
    reloads_failed: AtomicU64,
    /// Wakes the thread that checks the certificate files for changes.
    bell: OnceLock<flume::Sender<()>>,
}

impl NodeTls {
    /// Reads and checks the files that the settings name.
    ///
    /// # Errors
    /// A sentence that names the file with the mistake.
    pub fn load(settings: TlsSettings) -> Result<NodeTls> {
        let current = Certificates::new(&settings, certificates::read(&settings)?)?;
        let current = Mutex::new(Arc::new(current));
        Ok(NodeTls(Arc::new(NodeTlsState { settings, current, ..NodeTlsState::default() })))
    }

    /// Starts the thread that checks the certificate files for changes, if there are any files.
    ///
    /// # Errors
    /// If the system refuses a thread.
    pub fn watch(&self) -> Result<()> {
        let (bell, rung) = flume::bounded(1);
        if !self.current().files.is_empty() && self.0.bell.set(bell).is_ok() {
            let tls = self.clone();
            std::thread::Builder::new()
                .name("certificates".into())
                .spawn(move || reload::watch(&tls, &rung))
                .context("can't start the thread that reloads certificates")?;
        }
        Ok(())
    }

    /// Makes the watching thread check the certificate files now.
    pub fn reload(&self) {
        if let Some(bell) = self.0.bell.get() {
            // A full channel means that a check is due already.
            let _ = bell.try_send(());
        }
    }

    /// Uses the files for new connections, if they have changed. Returns whether they have.
    pub(super) fn replace(&self) -> Result<bool> {
        let settings = &self.0.settings;
        let before = self.current();
        let files = certificates::read(settings)?;
        if files == before.files {
            return Ok(false);
        }
        let new = Certificates::new(settings, files)?;
        new.check_times(settings, &before.files)?;
        *self.0.current.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(new);
        self.0.reloads.fetch_add(1, Ordering::Release);
        Ok(true)
    }

    pub(super) fn count_failed_reload(&self) {
        self.0.reloads_failed.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn current(&self) -> Arc<Certificates> {
        self.0.current.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// How many reloads were done, and how many have failed.
    pub fn reloads(&self) -> (u64, u64) {
        (self.0.reloads.load(Ordering::Acquire), self.0.reloads_failed.load(Ordering::Relaxed))
    }

    /// When the certificates in use expire, one entry for each file.
    pub fn expiries(&self) -> Vec<Expiry> {
        self.current().expiries.clone()
    }

    /// The name and the protocol of a listener.
    pub fn listener(&self, id: ListenerId) -> (&str, Protocol) {
        let listener = self.0.settings.listeners.get(usize::from(id.0));
        listener.map_or(("PLAINTEXT", Protocol::Plaintext), |listener| {
            (&listener.name, listener.protocol)
        })
    }

    /// Whether a connection to this listener may begin with a handshake, of a client or a node.
    pub fn may_shake_hands(&self, id: ListenerId) -> bool {
        self.listener(id).1.has_tls() || self.0.settings.peers != PeerSecurity::Off
    }

    /// Whether the settings let a node without a certificate in by this listener. The core also
    /// asks that ACLs are off.
    pub fn takes_plain_nodes(&self, id: ListenerId) -> bool {
        id == ListenerId::default()
            && self.listener(id).1 == Protocol::Plaintext
            && self.0.settings.peers != PeerSecurity::Required
    }

    /// The settings with which this node dials others, unless it does so in plain text.
    pub fn dials(&self) -> Option<ClientTls> {
        self.current().nodes.as_ref().map(|nodes| nodes.dials.clone())
    }

    /// Whether to dial again in plain text after this error of a handshake. A wrong certificate
    /// is no reason: the operator must learn of it before TLS is required.
    pub fn falls_back(&self, error: &io::Error) -> bool {
        self.0.settings.peers == PeerSecurity::Accept && is_hang_up(error)
    }

    /// Connects to other nodes as this node, for threads that may block.
    pub fn dialer(&self) -> Dialer {
        let tls = self.clone();
        Dialer::new(move |host, port, timeout| {
            match ClientStream::connect(host, port, tls.dials().as_ref(), timeout) {
                Err(error) if error.downcast_ref().is_some_and(|cause| tls.falls_back(cause)) => {
                    ClientStream::connect(host, port, None, timeout)
                }
                result => result,
            }
        })
    }

    /// Takes an accepted, blocking socket, if the other side counts as a node.
    ///
    /// # Errors
    /// Fails if the other side isn't accepted as a node, or the connection fails.
    pub fn accept_node(&self, socket: TcpStream, id: ListenerId) -> Result<ClientStream> {
        let mut first = [0];
        socket.peek(&mut first)?;
        if first != [HANDSHAKE_BYTE] {
            ensure!(self.takes_plain_nodes(id), "only a certificate makes a node here");
            return Ok(ClientStream::plain(socket));
        }
        let nodes = self.current().nodes.as_ref().map(|nodes| nodes.accepts.clone());
        Ok(ClientStream::accept(socket, Handshake::new(None, nodes))?)
    }
}
