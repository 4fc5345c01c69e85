//! Runs a single core of the caller's own on the broker's sockets, without files. It is for tools
//! that need the runtime of a broker but no broker.

use std::net::SocketAddr;
use std::path::Path;

use anyhow::{Context, Result, bail};

use super::mesh::receive_mail;
use super::shard_io::ShardIo;
use super::{Core, Milestone, drive};
use crate::config::Io;
use crate::disk::journal_files::{Durability, JournalFiles};
use crate::disk::ring::Ring;
use crate::disk::segment_files::FileHelper;
use crate::net::listener::{BoundSockets, accept_clients, bind_all};
use crate::os::clock::Clock;
use crate::os::executor::{UringRefusal, chosen_io, spawn_local, start_executor, try_io_uring};
use crate::os::{channel, host};
use hutong_protocol::limits::MemorySizes;
use hutong_protocol::model::ids::{ListenerId, ShardId};

const CONNECTIONS_MAX: usize = 20_000;

/// Serves clients from one thread until the core stops or fails. `make` gets the address on which
/// it listens. The core must not use files.
///
/// # Errors
/// A message that says why it could not start, or why the core has failed.
pub fn serve_alone<C: Core>(
    listen: SocketAddr,
    cpu: Option<usize>,
    make: impl FnOnce(SocketAddr) -> C + Send + 'static,
) -> Result<()> {
    host::raise_open_files();
    // A tool has no log for the executor's warning about epoll, but its measurements depend on the
    // kind of I/O. So the warning is printed here.
    if chosen_io()? == Io::Auto
        && let Err(UringRefusal { cause, cure, .. }) = try_io_uring()
    {
        eprintln!("{cause}, so this tool runs on epoll; for io_uring, {cure}");
    }
    let BoundSockets { addresses, sockets } = bind_all(&[listen], 1)?;
    let address = addresses[0];
    // The tool's core asks for no files, and the helper threads find none below `/dev/null`.
    let no_files = Path::new("/dev/null");
    let ring = Ring { segment_bytes: 0, journal_bytes: 0, disk_bytes: 0 };
    let helper = FileHelper::start(no_files, ring, Default::default())
        .context("can't start the file threads")?;
    let (mailbox, mail) = channel::unbounded();
    let executor = start_executor("sink", cpu, move || async move {
        let files = JournalFiles::new(no_files, Durability::Dsync);
        let mailboxes = vec![mailbox];
        let io = ShardIo::new(
            ShardId(0),
            Clock::start(),
            CONNECTIONS_MAX,
            &MemorySizes::DEFAULT,
            files,
            helper,
            mailboxes,
        );
        spawn_local(receive_mail(io.clone(), mail)).detach();
        accept_clients(&io, ListenerId::default(), sockets.into_iter().flatten().collect());
        let mut reason = None;
        drive(io, make(address), |milestone| {
            if let Milestone::Fatal(why) = milestone {
                reason = Some(why);
            }
        })
        .await;
        reason
    })
    .context("can't start a thread")?;
    match executor.join() {
        Ok(None) => Ok(()),
        Ok(Some(reason)) => bail!(reason),
        Err(_) => bail!("its thread has panicked"),
    }
}
