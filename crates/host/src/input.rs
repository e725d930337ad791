//! Reads files and addresses as people save and type them (docs/reference/input.md). `clients/inputs.json` has the cases that
//! the clients in other languages share.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

/// Maximum size of a context, a key, or a file with certificates. A bundle of all public authorities has 0.3 MiB.
pub const TEXT_BYTES_MAX: u64 = 4 << 20;

/// Reads a small text file. See [`decode_text`].
pub fn read_text(path: &Path) -> io::Result<String> {
    read_text_from(File::open(path)?)
}

/// Reads a small text, and stops as soon as it exceeds [`TEXT_BYTES_MAX`]. See [`decode_text`].
pub fn read_text_from(source: impl Read) -> io::Result<String> {
    // A key fits, so a growing buffer leaves no copies of it in memory.
    let mut bytes = Vec::with_capacity(4 << 10);
    if source.take(TEXT_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > TEXT_BYTES_MAX {
        let why = format!("the file is larger than {} MiB; check its path", TEXT_BYTES_MAX >> 20);
        return Err(io::Error::new(ErrorKind::FileTooLarge, why));
    }
    decode_text(bytes)
}

/// Decodes UTF-8 or UTF-16, and removes a byte order mark.
pub fn decode_text(bytes: Vec<u8>) -> io::Result<String> {
    let text = match utf16_unit(&bytes) {
        Some(unit) => {
            let (pairs, rest) = bytes.as_chunks();
            let decoded = char::decode_utf16(pairs.iter().copied().map(unit)).collect::<Result<_, _>>();
            decoded.ok().filter(|_| rest.is_empty())
        }
        None => String::from_utf8(bytes).ok(),
    };
    let mut text =
        text.ok_or_else(|| io::Error::new(ErrorKind::InvalidData, "it is not text in UTF-8 or UTF-16"))?;
    if text.starts_with('\u{feff}') {
        text.remove(0);
    }
    Ok(text)
}

/// Returns whether a text with this beginning is UTF-16.
pub fn is_utf16(start: &[u8]) -> bool {
    utf16_unit(start).is_some()
}

/// Returns how to read two bytes, if the text begins with a byte order mark or an ASCII character in UTF-16.
fn utf16_unit(start: &[u8]) -> Option<fn([u8; 2]) -> u16> {
    match start {
        [0xff, 0xfe, ..] | [1..0x80, 0, ..] => Some(u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..0x80, ..] => Some(u16::from_be_bytes),
        _ => None,
    }
}

/// Returns the items of a list in which commas, blanks or both separate them.
pub fn list_items(text: &str) -> impl Iterator<Item = &str> {
    text.split(|character: char| character == ',' || character.is_whitespace())
        .filter(|item| !item.is_empty())
}

/// Returns the addresses in these texts, each one once, and without `http://` and a final slash.
///
/// `https://` is removed only if `has_tls`. Otherwise it stays and makes the address invalid, so that nobody who asks for TLS
/// connects without it.
pub fn addresses(texts: &[String], has_tls: bool) -> Vec<String> {
    let mut found: Vec<String> = Vec::new();
    for item in texts.iter().flat_map(|text| list_items(text)) {
        let is_known = |scheme: &str| {
            scheme.eq_ignore_ascii_case("http") || (has_tls && scheme.eq_ignore_ascii_case("https"))
        };
        let bare =
            item.split_once("://").filter(|(scheme, _)| is_known(scheme)).map_or(item, |(_, rest)| rest);
        let bare = bare.trim_end_matches('/');
        if !found.iter().any(|known| known == bare) {
            found.push(bare.to_owned());
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_encoding_gives_the_same_text() {
        for mark in ["", "\u{feff}"] {
            let text = format!("{mark}{{\"é\": 1}}");
            let utf16 = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect();
            for bytes in [text.clone().into_bytes(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
                assert_eq!(decode_text(bytes).unwrap(), "{\"é\": 1}");
            }
        }
        assert!(decode_text(b"caf\xe9".to_vec()).is_err() && decode_text(b"\xff\xfea".to_vec()).is_err());
    }

    #[test]
    fn an_endless_file_is_refused() {
        assert_eq!(read_text_from(io::repeat(b'a')).unwrap_err().kind(), ErrorKind::FileTooLarge);
    }
}
