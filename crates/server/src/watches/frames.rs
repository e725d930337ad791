//! Passes the messages of a watch to the transport.

use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use tokio::sync::mpsc;
use tonic::Status;

use crate::limits::principal_shares::Buffered;

/// A message that waits for the transport. A large one comes with a `Buffered`, which counts its bytes against the memory limit
/// of the client's principal until the transport takes it.
pub(super) type Unsent<M> = (M, Option<Buffered>);

/// The response stream of a watch, which the transport (gRPC or HTTP) reads.
pub(crate) struct Frames<M> {
    messages: mpsc::Receiver<Unsent<M>>,
    /// The error to send after the last message, if the node ended the watch.
    end: Arc<OnceLock<Status>>,
    /// True once the transport has taken the error or the end of the stream.
    finished: bool,
}

impl<M> Frames<M> {
    pub(super) fn new(messages: mpsc::Receiver<Unsent<M>>, end: Arc<OnceLock<Status>>) -> Self {
        Self { messages, end, finished: false }
    }
}

impl<M> futures_util::Stream for Frames<M> {
    type Item = Result<M, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        match self.messages.poll_recv(context) {
            Poll::Pending => Poll::Pending,
            Poll::Ready(Some((message, _))) => Poll::Ready(Some(Ok(message))),
            Poll::Ready(None) if self.finished => Poll::Ready(None),
            Poll::Ready(None) => {
                self.finished = true;
                Poll::Ready(self.end.get().cloned().map(Err))
            }
        }
    }
}
