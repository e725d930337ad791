//! Reads the errors that only client libraries and resources report from their tables, for `palisade explain`.

const OF_CLIENTS: &str = include_str!("client-errors.md");
const OF_RESOURCES: &str = include_str!("resource-errors.md");

/// The texts are Markdown.
pub(crate) struct ClientError {
    pub(crate) name: &'static str,
    pub(crate) meaning: &'static str,
    pub(crate) advice: &'static str,
}

pub(crate) fn of_clients() -> Vec<ClientError> {
    rows(OF_CLIENTS).collect()
}

pub(crate) fn of_resources() -> Vec<ClientError> {
    rows(OF_RESOURCES).collect()
}

fn rows(page: &'static str) -> impl Iterator<Item = ClientError> {
    page.lines().filter_map(|line| {
        let (name, texts) = line.strip_circumfix("| `", " |")?.split_once("` | ")?;
        let (meaning, advice) = texts.split_once(" | ")?;
        Some(ClientError { name, meaning, advice })
    })
}
