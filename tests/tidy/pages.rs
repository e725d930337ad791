//! Checks the documentation: each Rust code block is a literal copy of code that gets compiled, and each link to a file of the
//! repository has a target.

use std::fs;

use super::{Text, assert_none, manifests, root, texts};

const EXAMPLES: [&str; 2] = ["examples", "crates/fence/examples"];

/// Returns the main pages at the top of the repository, all pages in `docs`, and the guides in the rustdoc of the fences.
fn pages() -> Vec<Text> {
    let top = ["README.md", "ARCHITECTURE.md", "CONTRIBUTING.md", "CHANGELOG.md"].into_iter();
    let top =
        top.map(|path| Text { path: path.into(), text: fs::read_to_string(root().join(path)).unwrap() });
    let docs =
        ["docs", "crates/fence/src"].into_iter().flat_map(texts).filter(|page| page.path.ends_with(".md"));
    top.chain(docs).collect()
}

/// Checks that the Rust code of a page is part of an example or of an adapter's test.
fn check_code(page: &Text, examples: &[Text]) -> Vec<String> {
    let blocks = page.text.split("```rust\n").skip(1).filter_map(|rest| rest.split("```").next());
    let unknown = blocks.filter(|block| !examples.iter().any(|example| example.text.contains(*block)));
    unknown.map(|block| format!("{}: no example has this code:\n{block}", page.path)).collect()
}

/// Returns the Rust items in `text` that a page must quote, each with the path of that page. Such an item starts
/// after a comment like `// crates/fence/src/floors.md shows this.`, and ends at the next closing brace that isn't indented.
fn quoted_items(text: &str) -> impl Iterator<Item = (&str, &str)> {
    const SHOWS: &str = ".md shows this";
    text.match_indices(SHOWS).filter_map(|(at, _)| {
        let page = text[..at + ".md".len()].rsplit_once("\n// ")?.1;
        let item = text[at..].split_once('\n')?.1;
        let end = item.find("\n}\n")?;
        (!page.contains('\n')).then_some((page, &item[..end + "\n}\n".len()]))
    })
}

/// Checks that the pages contain the items of `file` literally.
fn check_quoted_items(file: &Text, pages: &[Text]) -> Vec<String> {
    let is_quoted =
        |page: &str, item: &str| pages.iter().any(|text| text.path == page && text.text.contains(item));
    let missing = quoted_items(&file.text).filter(|(page, item)| !is_quoted(page, item));
    missing.map(|(page, item)| format!("{}: {page} does not show this:\n{item}", file.path)).collect()
}

/// Returns the anchor of a heading, as GitHub makes it.
fn anchor(heading: &str) -> String {
    let words = heading.trim_start_matches('#').trim().to_lowercase();
    let kept = words.chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c));
    kept.map(|c| if c == ' ' { '-' } else { c }).collect()
}

/// Returns the targets of a page's links to files of the repository.
fn links(text: &str) -> impl Iterator<Item = &str> {
    let targets = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    targets.filter(|target| !target.contains("://") && !target.contains(char::is_whitespace))
}

/// Turns a path relative to `folder` into one relative to the repository.
fn resolve(folder: &str, path: &str) -> String {
    let mut parts: Vec<&str> = folder.split('/').filter(|part| !part.is_empty()).collect();
    for part in path.split('/') {
        if part == ".." {
            parts.pop();
        } else {
            parts.push(part);
        }
    }
    parts.join("/")
}

/// Returns a problem if the file or the section of a link doesn't exist. `read` returns the text of a file, or `None` if there
/// is no such file.
fn check_link(page: &Text, target: &str, read: impl Fn(&str) -> Option<String>) -> Option<String> {
    let (path, section) = target.split_once('#').unwrap_or((target, ""));
    let folder = page.path.rsplit_once('/').map_or("", |(folder, _)| folder);
    let path = if path.is_empty() { page.path.clone() } else { resolve(folder, path) };
    let Some(text) = read(&path) else {
        return Some(format!("{}: the link target {path} does not exist", page.path));
    };
    let found =
        section.is_empty() || text.lines().any(|line| line.starts_with('#') && anchor(line) == section);
    (!found).then(|| format!("{}: {path} has no section {section}", page.path))
}

#[test]
fn rust_code_in_docs_is_compiled() {
    let examples: Vec<Text> = EXAMPLES
        .into_iter()
        .chain(["crates/fence/tests", "tests/suites/s3", "tests/suites/stores"])
        .flat_map(texts)
        .collect();
    assert!(!examples.is_empty());
    let pages = pages();
    let uncompiled = pages.iter().flat_map(|page| check_code(page, &examples));
    let missing = examples.iter().flat_map(|file| check_quoted_items(file, &pages));
    assert_none(&uncompiled.chain(missing).collect::<Vec<_>>());
}

/// Cargo compiles only examples that are targets of a package. A page could otherwise quote an example that doesn't compile.
#[test]
fn every_example_is_built() {
    let manifests = manifests();
    let targets: Vec<_> = manifests["packages"]
        .as_array()
        .unwrap()
        .iter()
        .flat_map(|package| package["targets"].as_array().unwrap())
        .filter(|target| target["kind"][0] == "example")
        .map(|target| target["src_path"].as_str().unwrap().to_owned())
        .collect();
    let examples = EXAMPLES.into_iter().flat_map(texts).filter(|file| file.text.contains("fn main()"));
    let built = |file: &Text| targets.iter().any(|target| target.ends_with(&file.path));
    let missing = examples.filter(|file| !built(file));
    assert_none(
        &missing.map(|file| format!("{}: this example is not a Cargo target", file.path)).collect::<Vec<_>>(),
    );
}

#[test]
fn links_have_a_target() {
    let read = |path: &str| {
        let path = root().join(path);
        // Folders and pictures have no text.
        path.exists().then(|| fs::read_to_string(&path).unwrap_or_default())
    };
    let pages: Vec<Text> = texts("").into_iter().filter(|page| page.path.ends_with(".md")).collect();
    let problems =
        pages.iter().flat_map(|page| links(&page.text).filter_map(|link| check_link(page, link, read)));
    assert_none(&problems.collect::<Vec<_>>());
}

#[test]
fn every_page_is_in_the_index() {
    let index = fs::read_to_string(root().join("docs/README.md")).unwrap();
    let listed: Vec<String> = links(&index).map(|link| resolve("docs", link)).collect();
    let pages =
        pages().into_iter().filter(|page| page.path.starts_with("docs/") && page.path != "docs/README.md");
    let missing = pages.filter(|page| !listed.contains(&page.path));
    assert_none(
        &missing.map(|page| format!("docs/README.md has no link to {}", page.path)).collect::<Vec<_>>(),
    );
}

#[test]
fn a_dead_link_and_uncompiled_code_are_found() {
    let page = |text: &str| Text { path: "docs/a.md".into(), text: text.into() };
    let read = |path: &str| (path == "docs/b.md").then(|| "# A title, of `b`\n".to_owned());
    assert_eq!(links("[b](b.md#x) [c](https://example.org/c)").collect::<Vec<_>>(), ["b.md#x"]);
    assert!(check_link(&page(""), "b.md#a-title-of-b", read).is_none());
    assert!(check_link(&page(""), "../docs/b.md", read).is_none());
    assert_eq!(resolve("docs/fence", "../../crates/a.sql"), "crates/a.sql");
    assert_eq!(resolve("", "docs/b.md"), "docs/b.md");
    assert!(check_link(&page(""), "b.md#another", read).is_some());
    assert!(check_link(&page(""), "c.md", read).is_some());
    let examples = [Text { path: "examples/e.rs".into(), text: "fn a() {}\n".into() }];
    assert!(check_code(&page("```rust\nfn a() {}\n```\n```sh\nls\n```"), &examples).is_empty());
    assert_eq!(check_code(&page("```rust\nfn b() {}\n```"), &examples).len(), 1);
    let file = page("use x;\n\n// docs/a.md shows this.\nfn a() {\n    b();\n}\n\nfn c() {}\n");
    assert!(check_quoted_items(&file, &[page("```rust\nfn a() {\n    b();\n}\n```")]).is_empty());
    assert_eq!(check_quoted_items(&file, &[page("```rust\nfn a() {\n    c();\n}\n```")]).len(), 1);
}
