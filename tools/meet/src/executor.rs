//! The executors that can run the talk, and the little that the line needs of them. Each man has an
//! executor of his own, with one task.

use std::io::{self, IoSlice};
use std::net::TcpStream;
use std::task::{Context, Poll};
use std::time::Duration;

use hutong_node::os::executor::sleep;
use hutong_node::os::socket::Stream;

/// An executor to run on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Executor {
    /// The broker's own, on io_uring or else on epoll
    #[default]
    Hutong,
    /// glommio with its default settings, on io_uring
    #[cfg(feature = "glommio")]
    Glommio,
}

/// A connection as an executor offers it, and that executor's timer.
pub(crate) trait Socket {
    /// Takes over a connected, non-blocking stream.
    fn adopt(stream: TcpStream) -> Self;
    fn read(&mut self, context: &mut Context<'_>, into: &mut [u8]) -> Poll<io::Result<usize>>;
    fn write(&mut self, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>>;
    async fn sleep(wait: Duration);
}

impl Socket for Stream {
    fn adopt(stream: TcpStream) -> Stream {
        Stream::new(stream.into())
    }

    fn read(&mut self, context: &mut Context<'_>, into: &mut [u8]) -> Poll<io::Result<usize>> {
        self.poll_read(context, into)
    }

    fn write(&mut self, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write(context, &[IoSlice::new(bytes)])
    }

    async fn sleep(wait: Duration) {
        sleep(wait).await;
    }
}
