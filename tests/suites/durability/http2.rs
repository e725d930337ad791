//! Finds gRPC requests and their responses in the system calls of a node.
//!
//! A response belongs to the request on the same connection and HTTP/2 stream. Headers aren't decoded. Times are line numbers in
//! the output of strace.
//!
//! Start with `exchanges`. For each connection, it joins the bytes of the system calls, splits them into HTTP/2 frames, and joins
//! the frames of each stream into gRPC messages.

use std::collections::BTreeMap;

use super::strace::Call;

/// The bytes with which a client starts an HTTP/2 connection.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The type of a DATA frame.
const DATA: u8 = 0;
/// The type of a HEADERS frame.
const HEADERS: u8 = 1;

/// An HTTP/2 frame. For received frames, `at` is the line at which the node had read the last byte. For sent frames, it is the line
/// at which the node started to send the first byte.
struct Frame {
    kind: u8,
    stream: u32,
    payload: Vec<u8>,
    at: usize,
}

/// A gRPC message. `at` has the same meaning as in [`Frame`].
#[derive(Debug)]
pub(crate) struct Message {
    pub(crate) bytes: Vec<u8>,
    pub(crate) at: usize,
}

/// A gRPC call that the node received.
#[derive(Debug, Default)]
pub(crate) struct Exchange {
    pub(crate) requests: Vec<Message>,
    pub(crate) responses: Vec<Message>,
    /// The line at which the node started to send the response, including its headers.
    pub(crate) answered_at: Option<usize>,
}

/// Returns all gRPC calls that the node received at `address`.
pub(crate) fn exchanges(calls: &[Call], address: &str) -> Vec<Exchange> {
    let accepted = format!("TCP:[{address}->");
    let mut connections: BTreeMap<&str, Vec<&Call>> = BTreeMap::new();
    for call in calls.iter().filter(|call| call.target.starts_with(&accepted)) {
        connections.entry(&call.target).or_default().push(call);
    }
    connections.values().flat_map(|calls| streams(calls)).collect()
}

/// Returns the gRPC calls on one connection. `calls` are the system calls on its socket. Returns nothing if the bytes that were
/// read don't start with the HTTP/2 preface.
fn streams(calls: &[&Call]) -> Vec<Exchange> {
    let read = calls.iter().filter(|call| call.reads()).map(|call| (call.bytes(), call.ended)).collect();
    let written = calls.iter().filter(|call| call.writes()).map(|call| (call.bytes(), call.began)).collect();
    let (read, written): (Vec<_>, Vec<_>) = (read, written);
    if !read.iter().flat_map(|(bytes, _)| *bytes).take(PREFACE.len()).eq(PREFACE) {
        return Vec::new();
    }
    let mut found: BTreeMap<u32, (Vec<Frame>, Vec<Frame>)> = BTreeMap::new();
    for frame in frames(&read, PREFACE.len(), Edge::Last) {
        found.entry(frame.stream).or_default().0.push(frame);
    }
    for frame in frames(&written, 0, Edge::First) {
        found.entry(frame.stream).or_default().1.push(frame);
    }
    // Stream 0 has only the control frames of the connection.
    let calls = found.into_iter().filter(|(stream, _)| *stream != 0);
    calls
        .map(|(_, (read, written))| Exchange {
            requests: messages(&read, Edge::Last),
            responses: messages(&written, Edge::First),
            answered_at: written
                .iter()
                .find(|frame| matches!(frame.kind, DATA | HEADERS))
                .map(|frame| frame.at),
        })
        .collect()
}

/// A frame or a message can span several system calls. This selects whether it gets the line of its first or of its last byte.
#[derive(Clone, Copy)]
enum Edge {
    First,
    Last,
}

/// Bytes that were joined from several pieces (system calls or frames), with the line of each piece.
struct Pieces {
    bytes: Vec<u8>,
    /// For each piece, the offset in `bytes` at which it ends, and its line.
    ends: Vec<(usize, usize)>,
}

impl Pieces {
    fn new<'a>(pieces: impl Iterator<Item = (&'a [u8], usize)>) -> Self {
        let (mut bytes, mut ends) = (Vec::new(), Vec::new());
        for (piece, at) in pieces {
            bytes.extend_from_slice(piece);
            ends.push((bytes.len(), at));
        }
        Self { bytes, ends }
    }

    /// Returns the line of the first or last byte of a range.
    fn line(&self, from: usize, to: usize, edge: Edge) -> usize {
        let byte = match edge {
            Edge::First => from,
            Edge::Last => to - 1,
        };
        self.ends[self.ends.partition_point(|(end, _)| *end <= byte)].1
    }
}

/// Splits the bytes of one direction of a connection into frames, after the first `skipped` bytes. Each piece has the bytes of
/// a system call and its line. An incomplete last frame is left out.
fn frames(pieces: &[(&[u8], usize)], skipped: usize, edge: Edge) -> Vec<Frame> {
    let all = Pieces::new(pieces.iter().copied());
    let mut frames = Vec::new();
    let mut from = skipped;
    // The header has the length (3 bytes), the type, the flags and the stream (4 bytes).
    while let Some(head) = all.bytes.get(from..from + 9) {
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize;
        let stream = u32::from_be_bytes([head[5], head[6], head[7], head[8]]) & 0x7fff_ffff;
        let to = from + 9 + length;
        let Some(payload) = all.bytes.get(from + 9..to) else { break };
        frames.push(Frame { kind: head[3], stream, payload: payload.to_vec(), at: all.line(from, to, edge) });
        from = to;
    }
    frames
}

/// Returns the gRPC messages in the frames of one direction of a stream.
fn messages(frames: &[Frame], edge: Edge) -> Vec<Message> {
    let data = frames.iter().filter(|frame| frame.kind == DATA);
    let all = Pieces::new(data.map(|frame| (frame.payload.as_slice(), frame.at)));
    let mut messages = Vec::new();
    let mut from = 0;
    // gRPC puts 5 bytes before each message: whether it is compressed, and its length.
    while let Some(head) = all.bytes.get(from..from + 5) {
        assert_eq!(head[0], 0, "a compressed message");
        let to = from + 5 + u32::from_be_bytes([head[1], head[2], head[3], head[4]]) as usize;
        let Some(bytes) = all.bytes.get(from + 5..to) else { break };
        messages.push(Message { bytes: bytes.to_vec(), at: all.line(from, to, edge) });
        from = to;
    }
    messages
}
