//! Tells the stream of a client from the internal stream of a unary call.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StreamKind {
    /// A gRPC stream. It gets all events of the sessions that it has bound.
    Client,
    /// The internal stream of one call. It gets only the events of its own acquisition.
    Unary,
}

impl StreamKind {
    pub(crate) fn is_unary(self) -> bool {
        self == Self::Unary
    }
}
