//! Reads the errors that only the client libraries report from their table, for `palisade explain`.

const PAGE: &str = include_str!("../topics/client-errors.md");

/// The texts are Markdown.
pub(super) struct ClientError {
    pub(super) name: &'static str,
    pub(super) meaning: &'static str,
    pub(super) advice: &'static str,
}

pub(super) fn all() -> impl Iterator<Item = ClientError> {
    PAGE.lines().filter_map(|line| {
        let (name, texts) = line.strip_prefix("| `")?.strip_suffix(" |")?.split_once("` | ")?;
        let (meaning, advice) = texts.split_once(" | ")?;
        Some(ClientError { name, meaning, advice })
    })
}
