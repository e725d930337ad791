//! Reads files and addresses as people save and type them (docs/reference/input.md). `clients/inputs.json` has the cases that
//! the clients in other languages share.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

use zeroize::Zeroizing;

/// Maximum size of a context, a key, or a file with certificates. A bundle of all public authorities has 0.3 MiB.
pub const TEXT_BYTES_MAX: u64 = 4 << 20;

/// Reads a small text file. See [`decode_text`].
pub fn read_text(path: &Path) -> io::Result<String> {
    read_text_from(File::open(path)?)
}

/// Reads a small text, and stops as soon as it exceeds [`TEXT_BYTES_MAX`]. See [`decode_text`].
pub fn read_text_from(source: impl Read) -> io::Result<String> {
    // A key fits, so a growing buffer leaves no copies of it in memory.
    let mut bytes = Zeroizing::new(Vec::with_capacity(4 << 10));
    if source.take(TEXT_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > TEXT_BYTES_MAX {
        let why = format!("the file is larger than {} MiB; check its path", TEXT_BYTES_MAX >> 20);
        return Err(io::Error::new(ErrorKind::FileTooLarge, why));
    }
    decode_text(&bytes)
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, and removes the mark.
pub fn decode_text(bytes: &[u8]) -> io::Result<String> {
    let (text, _, has_errors) = encoding_rs::UTF_8.decode(bytes);
    // UTF-16 without a mark is valid UTF-8 too, with a zero after each letter.
    if has_errors || text.contains('\0') {
        let why = match bytes {
            // An ASN.1 sequence begins with this tag.
            [0x30, ..] => "it seems to be in the binary DER or PKCS #12 format; convert it to PEM",
            _ => "it is not text in UTF-8, or in UTF-16 with a byte order mark; save it as UTF-8",
        };
        return Err(io::Error::new(ErrorKind::InvalidData, why));
    }
    Ok(text.into_owned())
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

    fn utf16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(unit).collect()
    }

    #[test]
    fn each_encoding_gives_the_same_text() {
        let (text, marked) = ("{\"é\": 1}", "\u{feff}{\"é\": 1}");
        for bytes in
            [text.into(), marked.into(), utf16(marked, u16::to_le_bytes), utf16(marked, u16::to_be_bytes)]
        {
            assert_eq!(decode_text(&bytes).unwrap(), text);
        }
    }

    #[test]
    fn the_error_for_other_bytes_names_the_encodings() {
        for bytes in [&b"caf\xe9"[..], b"\xff\xfea", &utf16("{}", u16::to_le_bytes)] {
            let why = decode_text(bytes).unwrap_err().to_string();
            assert!(why.contains("UTF-8") && why.contains("UTF-16"), "{why}");
        }
    }

    #[test]
    fn the_error_for_a_binary_certificate_names_its_format() {
        assert!(decode_text(b"\x30\x82\x01\x0a").unwrap_err().to_string().contains("DER"));
    }

    #[test]
    fn an_endless_file_is_refused() {
        assert_eq!(read_text_from(io::repeat(b'a')).unwrap_err().kind(), ErrorKind::FileTooLarge);
    }
}
