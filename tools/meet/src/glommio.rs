//! Runs the talk on glommio, with its default settings, its own sockets and its own timers.
//!
//! The task doesn't call `yield_if_needed`, because there is no other task to yield to.

use std::io;
use std::os::fd::{FromRawFd, IntoRawFd};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use anyhow::{Result, anyhow};
use futures_lite::{AsyncRead, AsyncWrite};
pub(crate) use glommio_ng::net::TcpStream;
use glommio_ng::{LocalExecutorBuilder, Placement};

use crate::executor::Socket;

/// Runs a future to its end on this thread.
pub(crate) fn run<T>(cpu: Option<usize>, future: impl Future<Output = T>) -> Result<T> {
    let executor = LocalExecutorBuilder::new(cpu.map_or(Placement::Unbound, Placement::Fixed));
    Ok(executor.make().map_err(|error| anyhow!("{error}"))?.run(future))
}

impl Socket for TcpStream {
    fn adopt(stream: std::net::TcpStream) -> TcpStream {
        // SAFETY: the descriptor is a connected socket, and its owner has just given it up.
        unsafe { TcpStream::from_raw_fd(stream.into_raw_fd()) }
    }

    fn read(&mut self, context: &mut Context<'_>, into: &mut [u8]) -> Poll<io::Result<usize>> {
        Pin::new(self).poll_read(context, into)
    }

    fn write(&mut self, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(self).poll_write(context, bytes)
    }

    async fn sleep(wait: Duration) {
        glommio_ng::timer::sleep(wait).await;
    }
}
