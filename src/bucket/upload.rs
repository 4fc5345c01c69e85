//! The body of an upload. It reports its progress, so that a slow upload only times out when its
//! bytes stop moving.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_lite::future::or;
use hyper::body::{Body, Frame};
use object_store::client::{HttpError, HttpRequestBody};
use tokio::sync::Notify;

use super::failure::{Failure, within};

/// So many bytes of an upload may sit in the socket's buffer. While they are being sent, the upload
/// shows no progress.
pub const UNSEEN_BYTES: usize = 2 << 20;
const PIECE_BYTES: usize = 256 << 10;

/// The body of an HTTP request that hands out its bytes in chunks, and notifies `has_moved` of each
/// chunk.
pub struct Upload {
    body: HttpRequestBody,
    rest: Bytes,
    has_moved: Arc<Notify>,
}

impl Upload {
    pub fn new(body: HttpRequestBody, has_moved: Arc<Notify>) -> Upload {
        Upload { body, rest: Bytes::new(), has_moved }
    }
}

impl Body for Upload {
    type Data = Bytes;
    type Error = HttpError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, HttpError>>> {
        while self.rest.is_empty() {
            match ready!(Pin::new(&mut self.body).poll_frame(context)) {
                Some(Ok(frame)) => self.rest = frame.into_data().unwrap_or_default(),
                end => return Poll::Ready(end),
            }
        }
        self.has_moved.notify_one();
        let length = self.rest.len().min(PIECE_BYTES);
        Poll::Ready(Some(Ok(Frame::data(self.rest.split_to(length)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }
}

/// Runs a request, and fails once its upload has made no progress for the time `timeout`.
pub async fn while_moving<T>(
    timeout: std::time::Duration,
    has_moved: &Notify,
    request: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let mut request = pin!(request);
    loop {
        let answer = async { request.as_mut().await.map(Some) };
        let motion = async {
            has_moved.notified().await;
            Ok(None)
        };
        if let Some(answer) = within(timeout, or(answer, motion)).await? {
            return Ok(answer);
        }
    }
}
