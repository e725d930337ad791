//! Converts sequencers and signed token floors to text and back.
//!
//! The text is a JWS in compact form (RFC 7515). The signer writes it and the resource reads it, and both use
//! this module. Reading is strict: base64 padding, nonzero trailing bits, and unknown or repeated JWT claims are errors.
//!
//! Signatures are created and verified elsewhere. Don't use the claims before the signature has been
//! verified.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::ids::KeyId;
use crate::sequencer::{ALGORITHM, SequencerClaims, SequencerHeader};
use crate::signed_floor::FloorClaims;

/// The maximum length of a text in bytes. A sequencer with the longest possible names needs about half of it.
pub const TEXT_BYTES_MAX: usize = 4_096;

/// The reason why a text isn't a valid sequencer or floor.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    /// Longer than [`TEXT_BYTES_MAX`].
    #[error("it must have at most {TEXT_BYTES_MAX} bytes, but has {0}")]
    TooLong(usize),
    /// The form must be `header.claims.signature`.
    #[error("it must have exactly three parts separated by dots")]
    Parts,
    /// There is padding, an invalid character, or an unused bit that is set.
    #[error("its {0} isn't canonical base64url")]
    Base64(&'static str),
    /// A field is missing, unknown or repeated, or its value has the wrong type.
    #[error("its {what} is invalid: {why}")]
    Json { what: &'static str, why: String },
    #[error("its signature must have 64 bytes, but has {0}")]
    Signature(usize),
}

/// The decoded parts of a JWS in compact form. They haven't been verified yet.
#[derive(Clone, PartialEq, Eq)]
pub struct Compact<'a> {
    pub header: SequencerHeader,
    /// The claims as JSON. They aren't parsed yet, because they depend on the purpose of the text.
    pub claims: Vec<u8>,
    /// The part of the text that is signed.
    pub signing_input: &'a str,
    /// An Ed25519 signature.
    pub signature: [u8; 64],
}

/// Omits the parts from which a reader could rebuild the sequencer.
impl fmt::Debug for Compact<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Compact").field("header", &self.header).finish_non_exhaustive()
    }
}

impl Compact<'_> {
    /// Parses the claims of a sequencer. Each claim must occur exactly once, and others aren't allowed.
    pub fn sequencer_claims(&self) -> Result<SequencerClaims, TextError> {
        parse_json("claims", &self.claims)
    }

    /// Parses the claims of a token floor. Each claim must occur exactly once, and others aren't allowed.
    pub fn floor_claims(&self) -> Result<FloorClaims, TextError> {
        parse_json("claims", &self.claims)
    }
}

/// The first part of a text. It is the same for all sequencers of one key.
#[derive(Clone, Debug)]
pub struct EncodedHeader(String);

impl EncodedHeader {
    pub fn new(header: &SequencerHeader) -> Self {
        Self(encode_part(header))
    }

    /// Like [`unsigned`], without encoding the header again.
    pub fn unsigned(&self, claims: &SequencerClaims) -> String {
        with_part(&self.0, json(claims).as_bytes())
    }
}

/// Returns `header.claims` of a sequencer, which is the input for its signature.
pub fn unsigned(header: &SequencerHeader, claims: &SequencerClaims) -> String {
    EncodedHeader::new(header).unsigned(claims)
}

/// Returns `header.claims` of a token floor, which is the input for its signature.
pub fn unsigned_floor(header: &SequencerHeader, claims: &FloorClaims) -> String {
    format!("{}.{}", encode_part(header), encode_part(claims))
}

/// Returns the complete text, made of the signed part and its signature.
pub fn attach(signing_input: &str, signature: &[u8; 64]) -> String {
    with_part(signing_input, signature)
}

/// Returns a text with one more part.
fn with_part(start: &str, part: &[u8]) -> String {
    let mut text = String::with_capacity(start.len() + 1 + part.len().div_ceil(3) * 4);
    text.push_str(start);
    text.push('.');
    URL_SAFE_NO_PAD.encode_string(part, &mut text);
    text
}

/// Splits a text into its parts and decodes them.
pub fn parse(text: &str) -> Result<Compact<'_>, TextError> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(TextError::TooLong(text.len()));
    }
    let (signing_input, signature) = text.rsplit_once('.').ok_or(TextError::Parts)?;
    let (header, claims) = signing_input.split_once('.').ok_or(TextError::Parts)?;
    if claims.contains('.') {
        return Err(TextError::Parts);
    }
    let signature = decode("signature", signature)?;
    let bytes = signature.len();
    Ok(Compact {
        header: parse_json("header", &decode("header", header)?)?,
        claims: decode("claims", claims)?,
        signing_input,
        signature: signature.try_into().map_err(|_| TextError::Signature(bytes))?,
    })
}

/// Returns the JSON text from which the ID of an Ed25519 key is computed. The ID is the SHA-256 of this
/// text in base64url (RFC 7638, and RFC 8037, appendix A.3).
pub fn thumbprint_input(public: &[u8; 32]) -> String {
    format!(r#"{{"crv":"Ed25519","kty":"OKP","x":"{}"}}"#, URL_SAFE_NO_PAD.encode(public))
}

/// Returns the public keys as a JWKS document (RFC 7517).
pub fn jwks<'a>(keys: impl IntoIterator<Item = (&'a KeyId, &'a [u8; 32])>) -> String {
    #[derive(Serialize)]
    struct Key<'a> {
        kty: &'static str,
        crv: &'static str,
        alg: &'static str,
        r#use: &'static str,
        kid: &'a str,
        x: String,
    }
    #[derive(Serialize)]
    struct Document<'a> {
        keys: Vec<Key<'a>>,
    }
    let keys = keys.into_iter().map(|(id, public)| Key {
        kty: "OKP",
        crv: "Ed25519",
        alg: ALGORITHM,
        r#use: "sig",
        kid: id.as_str(),
        x: URL_SAFE_NO_PAD.encode(public),
    });
    json(&Document { keys: keys.collect() })
}

fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("strings and numbers can always be written as JSON")
}

/// Encodes a header or claims as one of the three parts of a text.
fn encode_part(value: &impl Serialize) -> String {
    URL_SAFE_NO_PAD.encode(json(value))
}

fn decode(what: &'static str, text: &str) -> Result<Vec<u8>, TextError> {
    URL_SAFE_NO_PAD.decode(text).map_err(|_| TextError::Base64(what))
}

fn parse_json<T: DeserializeOwned>(what: &'static str, bytes: &[u8]) -> Result<T, TextError> {
    serde_json::from_slice(bytes).map_err(|error| TextError::Json { what, why: error.to_string() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{AcquisitionId, ClientName, ClusterId, Incarnation, LockName, RequestNumber};
    use crate::ids::{SessionId, Slot, WallTime};
    use crate::limits::{CLIENT_NAME_BYTES_MAX, LABEL_BYTES_MAX, NAME_BYTES_MAX, TOKEN_MAX};
    use crate::mode::Mode;
    use crate::sequencer::{SEQUENCER_TYPE, Sequencer};
    use crate::signed_floor::FloorStatement;
    use crate::token::Token;

    fn header(key: &str) -> SequencerHeader {
        SequencerHeader { alg: ALGORITHM.into(), typ: SEQUENCER_TYPE.into(), kid: key.into() }
    }

    fn sequencer(lock: &str, client: &str) -> Sequencer {
        Sequencer {
            cluster: ClusterId([1; 16]),
            incarnation: Incarnation([2; 16]),
            lock: LockName::new(lock).unwrap(),
            slot: Slot(u32::MAX),
            mode: Mode::Exclusive,
            token: Token::new(TOKEN_MAX).unwrap(),
            grant_index: u64::MAX,
            acquisition: AcquisitionId { session: SessionId(u64::MAX), number: RequestNumber(u64::MAX) },
            client: ClientName::new(client).unwrap(),
            granted_at: WallTime(u64::MAX),
        }
    }

    fn with_claims(json: &str) -> String {
        attach(&format!("{}.{}", encode_part(&header("k")), URL_SAFE_NO_PAD.encode(json)), &[9; 64])
    }

    #[test]
    fn sequencer_can_be_parsed_from_its_text() {
        let sequencer = sequencer("orders/shard-7", "worker-3");
        let input = unsigned(&header("k"), &(&sequencer).into());
        let text = attach(&input, &[9; 64]);
        let compact = parse(&text).unwrap();
        assert_eq!(compact.header, header("k"));
        assert_eq!(compact.signing_input, input);
        assert_eq!(compact.signature, [9; 64]);
        assert_eq!(Sequencer::try_from(compact.sequencer_claims().unwrap()), Ok(sequencer));
    }

    #[test]
    fn largest_sequencer_fits_into_the_limit() {
        // A quotation mark takes two bytes in JSON. No other character that is allowed in names takes more.
        let sequencer = sequencer(&"\"".repeat(NAME_BYTES_MAX), &"\"".repeat(CLIENT_NAME_BYTES_MAX));
        let text = attach(&unsigned(&header(&"\"".repeat(LABEL_BYTES_MAX)), &(&sequencer).into()), &[9; 64]);
        assert!(text.len() <= TEXT_BYTES_MAX, "{} bytes", text.len());
        assert!(parse(&text).is_ok());
    }

    #[test]
    fn text_needs_three_canonical_parts() {
        let text = attach(&unsigned(&header("k"), &(&sequencer("a", "")).into()), &[9; 64]);
        assert_eq!(parse(""), Err(TextError::Parts));
        assert_eq!(parse(&format!("{text}.")), Err(TextError::Parts));
        assert_eq!(parse(&format!("{text}=")), Err(TextError::Base64("signature")));
        assert_eq!(parse(&format!(" {text}")), Err(TextError::Base64("header")));
        assert_eq!(parse(&"x".repeat(TEXT_BYTES_MAX + 1)), Err(TextError::TooLong(TEXT_BYTES_MAX + 1)));
        // The last character has four unused bits. If they were ignored, another character would decode to
        // the same bytes.
        let altered = format!("{}R", &text[..text.len() - 1]);
        assert_eq!(parse(&altered), Err(TextError::Base64("signature")));
        let short = text.rsplit_once('.').unwrap().0;
        assert_eq!(parse(&format!("{short}.AAAA")), Err(TextError::Signature(3)));
    }

    #[test]
    fn missing_repeated_or_unknown_claim_is_rejected() {
        let claims = json(&SequencerClaims::from(&sequencer("a", "")));
        assert!(parse(&with_claims(&claims)).unwrap().sequencer_claims().is_ok());
        // An unknown, a repeated and a missing claim, and two numbers outside their range.
        let altered = [
            claims.replacen('{', r#"{"exp":1,"#, 1),
            claims.replacen('{', r#"{"token":7,"#, 1),
            claims.replacen(r#""slot":4294967295,"#, "", 1),
            claims.replacen(r#""slot":4294967295,"#, r#""slot":4294967296,"#, 1),
            claims.replacen(r#""grant":18446744073709551615"#, r#""grant":-1"#, 1),
        ];
        for claims in altered {
            assert!(parse(&with_claims(&claims)).unwrap().sequencer_claims().is_err(), "{claims}");
        }
    }

    #[test]
    fn floor_cannot_be_parsed_as_a_sequencer() {
        let floor = FloorStatement {
            cluster: ClusterId([1; 16]),
            incarnation: Incarnation([2; 16]),
            lock: LockName::new("orders/shard-7").unwrap(),
            slot: Slot(3),
            floor: Token::new(TOKEN_MAX).unwrap(),
        };
        let text = attach(&unsigned_floor(&header("k"), &FloorClaims::from(&floor)), &[9; 64]);
        let compact = parse(&text).unwrap();
        assert!(compact.sequencer_claims().is_err());
        assert_eq!(FloorStatement::try_from(compact.floor_claims().unwrap()), Ok(floor));
        let sequencer = attach(&unsigned(&header("k"), &(&sequencer("a", "")).into()), &[9; 64]);
        assert!(parse(&sequencer).unwrap().floor_claims().is_err());
    }

    #[test]
    fn thumbprint_input_matches_rfc_8037() {
        // RFC 8037, appendix A.3.
        let x = URL_SAFE_NO_PAD.decode("11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo").unwrap();
        assert_eq!(
            thumbprint_input(&x.try_into().unwrap()),
            r#"{"crv":"Ed25519","kty":"OKP","x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}"#
        );
    }
}
