//! The body of a request, which is only given up when its bytes stop moving.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_lite::future::or;
use hyper::body::{Body, Frame};
use object_store::client::{HttpError, HttpRequestBody};
use tokio::sync::Notify;

use super::failure::{Failure, within};

/// So many bytes may leave a socket's buffer before it takes more.
pub const UNSEEN_BYTES: usize = 2 << 20;
const PIECE_BYTES: usize = 256 << 10;

/// Hands its bytes out in pieces, and tells of each.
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

/// Gives a request up once its upload has stood still for this time.
pub async fn while_moving<T>(
    patience: std::time::Duration,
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
        if let Some(answer) = within(patience, or(answer, motion)).await? {
            return Ok(answer);
        }
    }
}
