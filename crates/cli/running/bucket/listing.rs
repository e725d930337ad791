//! Lists and deletes keys exactly as they are.
//!
//! `object_store` can't do that. It drops the slash at the end of the keys that tools write for folders, and refuses `a//b`.

use bytes::Bytes;
use http::Method;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde::Deserialize;

use super::error::Refusal;
use super::store::REPAIR;
use super::{BucketError, Store};
use crate::exit::Exit;

/// The characters that a signed URL must escape.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// S3's limit for one page, and for one request that deletes.
const KEYS_MAX: usize = 1_000;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Object {
    pub(super) key: String,
    #[serde(default)]
    pub(super) size: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Page {
    is_truncated: bool,
    #[serde(default)]
    contents: Vec<Object>,
    next_continuation_token: Option<String>,
    encoding_type: Option<String>,
}

/// A request that deletes has the status 200 even if it has failed.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Deleted {
    #[serde(default)]
    error: Vec<Refusal>,
    /// Set if the whole response is an error.
    code: Option<String>,
}

/// The objects whose keys begin with a prefix.
pub(super) struct Listing<'a> {
    store: &'a Store,
    prefix: String,
    /// The part of the query that selects the next page. `None` after the last one.
    next: Option<String>,
}

impl<'a> Listing<'a> {
    pub(super) fn new(store: &'a Store, prefix: String) -> Self {
        Self { store, prefix, next: Some(String::new()) }
    }

    /// Returns the next page. It may be empty although more follow.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<Object>>, BucketError> {
        let Some(position) = self.next.take() else { return Ok(None) };
        let page = self.read(&position).await;
        page.map(Some)
            .map_err(|error| error.during(format_args!("could not list {}/runs", self.store.address())))
    }

    /// Returns the key of the first object that is wanted.
    pub(super) async fn find(
        mut self,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<Option<String>, BucketError> {
        while let Some(page) = self.next().await? {
            if let Some(object) = page.into_iter().find(|object| is_wanted(&object.key)) {
                return Ok(Some(object.key));
            }
        }
        Ok(None)
    }

    async fn read(&mut self, position: &str) -> Result<Vec<Object>, BucketError> {
        let prefix = utf8_percent_encode(&self.prefix, RESERVED);
        let query = format!("?list-type=2&encoding-type=url&max-keys={KEYS_MAX}&prefix={prefix}{position}");
        let mut page: Page =
            parse(self.store, &self.store.request(Method::GET, &query, Bytes::new()).await?)?;
        if page.is_truncated {
            let token = page.next_continuation_token.filter(|token| !token.is_empty());
            let next =
                token.map(|token| format!("&continuation-token={}", utf8_percent_encode(&token, RESERVED)));
            let endless = || BucketError::new(Exit::NO, "the store doesn't say where its list continues");
            self.next = Some(next.filter(|next| next != position).ok_or_else(endless)?);
        }
        if page.encoding_type.as_deref() == Some("url") {
            for object in &mut page.contents {
                object.key =
                    percent_decode_str(&object.key.replace('+', " ")).decode_utf8_lossy().into_owned();
            }
        }
        Ok(page.contents)
    }
}

/// What a run has written. Keys that only stand for folders don't count.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Content {
    Nothing,
    /// The path of the run is itself an object.
    Object,
    Folder,
    /// The path is an object, and there are objects below it as well.
    Both,
}

pub(super) async fn content_of(store: &Store, token: u64) -> Result<Content, BucketError> {
    let (address, run) = (store.address(), format!("{}{token}", store.address().runs()));
    let is_data = |key: &str| address.run_of(key) == Some(token) && !key.ends_with('/');
    let mut listing = Listing::new(store, run.clone());
    let mut has_object = false;
    while let Some(page) = listing.next().await? {
        has_object |= page.iter().any(|object| object.key == run);
        if page.iter().any(|object| object.key != run && is_data(&object.key)) {
            return Ok(if has_object { Content::Both } else { Content::Folder });
        }
    }
    Ok(if has_object { Content::Object } else { Content::Nothing })
}

/// Returns what the current run has, and fails if it is gone. A job would take it for empty, and the cleaning would remove the
/// runs that are left.
pub(super) async fn ensure_current(store: &Store, current: Option<u64>) -> Result<Content, BucketError> {
    let Some(token) = current else { return Ok(Content::Nothing) };
    match content_of(store, token).await? {
        Content::Nothing => {
            let run = store.address().url_of_run(token);
            Err(BucketError::new(Exit::NO, format!("the current run {run} has no objects; {REPAIR}")))
        }
        content => Ok(content),
    }
}

pub(super) async fn delete(store: &Store, keys: Vec<String>) -> Result<(), BucketError> {
    let is_in_xml = |c: char| matches!(c, '\t' | '\n' | '\r' | ' '..='\u{fffd}' | '\u{10000}'..);
    let (together, alone): (Vec<_>, Vec<_>) = keys.into_iter().partition(|key| key.chars().all(is_in_xml));
    for keys in together.chunks(KEYS_MAX) {
        delete_together(store, keys).await?;
    }
    for key in alone {
        let path = utf8_percent_encode(&key, RESERVED).to_string().replace("%2F", "/");
        store.request(Method::DELETE, &format!("/{path}"), Bytes::new()).await?;
    }
    Ok(())
}

async fn delete_together(store: &Store, keys: &[String]) -> Result<(), BucketError> {
    // A parser would turn a plain carriage return into a line feed.
    let escaped = |key: &str| quick_xml::escape::escape(key).replace('\r', "&#13;").replace('\n', "&#10;");
    let objects: String =
        keys.iter().map(|key| format!("<Object><Key>{}</Key></Object>", escaped(key))).collect();
    let body = format!("<Delete><Quiet>true</Quiet>{objects}</Delete>");
    let deleted: Deleted = parse(store, &store.request(Method::POST, "?delete", body.into()).await?)?;
    match (deleted.error.first(), deleted.code) {
        (Some(refusal), _) => Err(BucketError::new(
            Exit::NO,
            format!("the store kept {} objects{refusal}{}", deleted.error.len(), refusal.advice().0),
        )),
        (None, Some(code)) => Err(BucketError::temporary(format!("the store responded with {code}"))),
        (None, None) => Ok(()),
    }
}

fn parse<T: serde::de::DeserializeOwned>(store: &Store, body: &[u8]) -> Result<T, BucketError> {
    let foreign = |_| store.blame_endpoint("the response doesn't come from S3");
    quick_xml::de::from_str(&String::from_utf8_lossy(body)).map_err(foreign)
}
