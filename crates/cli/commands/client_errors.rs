//! Reads the errors that only client libraries and resources report from their tables, for `palisade explain`.

const OF_CLIENTS: &str = include_str!("../topics/client-errors.md");
const OF_RESOURCES: &str = include_str!("../topics/resource-errors.md");

/// The texts are Markdown.
pub(super) struct ClientError {
    pub(super) name: &'static str,
    pub(super) meaning: &'static str,
    pub(super) advice: &'static str,
}

pub(super) fn of_clients() -> Vec<ClientError> {
    rows(OF_CLIENTS).collect()
}

pub(super) fn of_resources() -> Vec<ClientError> {
    rows(OF_RESOURCES).collect()
}

fn rows(page: &'static str) -> impl Iterator<Item = ClientError> {
    page.lines().filter_map(|line| {
        let (name, texts) = line.strip_prefix("| `")?.strip_suffix(" |")?.split_once("` | ")?;
        let (meaning, advice) = texts.split_once(" | ")?;
        Some(ClientError { name, meaning, advice })
    })
}
