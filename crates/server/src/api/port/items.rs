//! Rejects protobuf messages that are small on the wire, but would need a lot of memory after decoding.
//!
//! It counts the items of a message without decoding it. An *item* is a nested message, a string or any other length-delimited
//! field. An empty item has 2 bytes on the wire, but can need hundreds after decoding. So a limit on the message size isn't
//! enough.

use prost::encoding::{WireType, decode_key, decode_varint};
use tonic::Status;

/// Maximum number of requests, operations, and their texts and list elements in one message.
const ITEMS_MAX: usize = 20_000;
/// The field `requests` of `ClientFrame`.
const REQUESTS_FIELD: u32 = 1;

/// The type of a message. It determines which of its fields contain further items.
#[derive(Clone, Copy)]
pub(super) enum Shape {
    /// A `ClientFrame`: one message of a session stream, with a batch of requests.
    Frame,
    /// A `Request` in a frame. It contains one operation.
    Request,
    /// The message of one operation, such as `CheckRequest`. Its list elements count as items, but their fields don't, because
    /// these are only numbers and strings, which need little memory.
    Operation,
}

/// Fails if the message has too many items.
pub(super) fn check(message: &[u8], shape: Shape) -> Result<(), Status> {
    let mut left = ITEMS_MAX;
    // Each item has at least 2 bytes, so a short message can't have too many.
    if message.len() <= 2 * ITEMS_MAX || count(message, shape, &mut left).is_some() {
        return Ok(());
    }
    if left > 0 {
        return Err(Status::invalid_argument("the message isn't valid protobuf"));
    }
    Err(Status::out_of_range(format!(
        "a message must have at most {ITEMS_MAX} items; send several smaller ones"
    )))
}

/// Subtracts the items of a message from `left`. Returns `None` if there are more, or if the message is invalid.
fn count(mut message: &[u8], shape: Shape, left: &mut usize) -> Option<()> {
    while !message.is_empty() {
        let (field, kind) = decode_key(&mut message).ok()?;
        let length = match kind {
            WireType::Varint => decode_varint(&mut message).map(|_| 0).ok()?,
            WireType::ThirtyTwoBit => 4,
            WireType::SixtyFourBit => 8,
            WireType::LengthDelimited => usize::try_from(decode_varint(&mut message).ok()?).ok()?,
            WireType::StartGroup | WireType::EndGroup => return None,
        };
        let value = message.split_off(..length)?;
        if kind == WireType::LengthDelimited {
            *left = left.checked_sub(1)?;
            match shape {
                Shape::Frame if field == REQUESTS_FIELD => count(value, Shape::Request, left)?,
                Shape::Request => count(value, Shape::Operation, left)?,
                Shape::Frame | Shape::Operation => {}
            }
        }
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use palisade_proto::v1;
    use prost::Message;

    use super::*;

    fn frame_with_check(items: usize) -> Vec<u8> {
        let check = v1::CheckRequest { items: vec![v1::CheckItem::default(); items] };
        let request = v1::Request { tag: 1, session: 2, op: Some(v1::request::Op::Check(check)) };
        v1::ClientFrame { requests: vec![request], ..v1::ClientFrame::default() }.encode_to_vec()
    }

    #[test]
    fn items_inside_a_request_count() {
        let code = |message: &[u8]| check(message, Shape::Frame).map_err(|status| status.code());
        let largest = frame_with_check(ITEMS_MAX - 2);
        assert_eq!(code(&largest), Ok(()));
        assert_eq!(code(&largest[..largest.len() - 1]), Err(tonic::Code::InvalidArgument));
        assert_eq!(code(&frame_with_check(ITEMS_MAX - 1)), Err(tonic::Code::OutOfRange));
    }
}
