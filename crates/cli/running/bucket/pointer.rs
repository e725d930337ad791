//! The data of the fenced object `current`, which follows the adapter's own first line:
//!
//! ```text
//! runs/1797491150100041
//! {"cluster":"0101…","lock":"export","earlier":[1797491150100008],"known_from":1797491150100003}
//! ```
//!
//! The first of these lines is empty until a run is published. The second one is missing until a holder claims.

use bytes::Bytes;
use palisade_fence::error::FenceError;
use serde::{Deserialize, Serialize};

/// Number of published runs that the pointer remembers, with the current one.
pub(crate) const RUNS_LISTED_MAX: usize = 1_000;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Pointer {
    /// The token of the last published run.
    pub(crate) current: Option<u64>,
    pub(super) record: Option<Record>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record {
    /// Only holders of this lock may publish, because the tokens of two locks don't fence each other.
    pub(super) cluster: String,
    pub(super) lock: String,
    /// The runs that were published before the current one, the newest first.
    pub(super) earlier: Vec<u64>,
    /// From this token on, each published run is listed.
    pub(super) known_from: u64,
}

impl Pointer {
    pub(super) fn decode(data: &[u8]) -> Result<Self, FenceError> {
        let damaged =
            |reason: &str| FenceError::Damaged { store: "the pointer".to_owned(), reason: reason.to_owned() };
        let text = String::from_utf8_lossy(data);
        let (path, record) = text.split_once('\n').unwrap_or((&text, ""));
        let token = |path: &str| path.strip_prefix("runs/")?.parse().ok();
        let current = match path.trim_end() {
            "" => None,
            path => Some(token(path).ok_or_else(|| damaged("its second line names no run"))?),
        };
        let record = match record.trim() {
            "" => None,
            record => Some(serde_json::from_str(record).map_err(|_| damaged("its third line is invalid"))?),
        };
        Ok(Self { current, record })
    }

    pub(super) fn encode(&self) -> Bytes {
        let path = self.current.map(|token| format!("runs/{token}")).unwrap_or_default();
        let record = self.record.as_ref().map(|record| serde_json::json!(record).to_string() + "\n");
        format!("{path}\n{}", record.unwrap_or_default()).into()
    }

    /// Returns the tokens of the published runs that it remembers, the newest first.
    pub(super) fn published(&self) -> impl Iterator<Item = u64> {
        self.current.into_iter().chain(self.record.iter().flat_map(|record| record.earlier.iter().copied()))
    }

    pub(super) fn advance(&mut self, token: u64) {
        let published: Vec<u64> = self.published().collect();
        self.current = Some(token);
        let Some(record) = &mut self.record else { return };
        record.earlier = published;
        if let Some(forgotten) = record.earlier.get(RUNS_LISTED_MAX - 1) {
            record.known_from = record.known_from.max(forgotten.saturating_add(1));
            record.earlier.truncate(RUNS_LISTED_MAX - 1);
        }
    }

    /// Returns whether this run has never been published, and never can be.
    pub(super) fn is_abandoned(&self, token: u64) -> bool {
        let is_known = self.record.as_ref().is_some_and(|record| token >= record.known_from);
        is_known && Some(token) < self.current && self.published().all(|published| published != token)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_stays_as_it_is() {
        let text = "runs/9\n{\"cluster\":\"01\",\"earlier\":[5],\"known_from\":3,\"lock\":\"export\"}\n";
        let pointer = Pointer::decode(text.as_bytes()).unwrap();
        assert_eq!(pointer.published().collect::<Vec<_>>(), [9, 5]);
        assert_eq!(Pointer::decode(&pointer.encode()).unwrap(), pointer);
    }

    #[test]
    fn a_forgotten_run_does_not_count_as_abandoned() {
        let record =
            Record { cluster: "01".into(), lock: "export".into(), earlier: Vec::new(), known_from: 1 };
        let mut pointer = Pointer { current: None, record: Some(record) };
        (1..=1_002).for_each(|run| pointer.advance(2 * run));
        assert_eq!(pointer.published().count(), RUNS_LISTED_MAX);
        let abandoned: Vec<_> = [2, 4, 5, 6, 7, 2_003, 2_004, 2_005]
            .into_iter()
            .filter(|run| pointer.is_abandoned(*run))
            .collect();
        assert_eq!(abandoned, [5, 7, 2_003]);
    }
}
