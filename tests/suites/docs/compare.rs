//! Compares the output of a command with the one that a page shows.
//!
//! `…` stands for any text within a line, and for any lines if it is alone in a line. A number with more than three digits or with
//! a point stands for any number, such as a token, an address or a time. Smaller numbers must be equal, because they can be exit
//! codes. Several spaces count as one, because the padding of a table's columns depends on its values.

pub(crate) fn matches(shown: &[String], printed: &[String]) -> bool {
    let [line, shown @ ..] = shown else { return printed.is_empty() };
    if line == "…" {
        return (0..=printed.len()).any(|skipped| matches(shown, &printed[skipped..]));
    }
    let single_spaces = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    printed.split_first().is_some_and(|(first, printed)| {
        text_matches(&single_spaces(line), &single_spaces(first)) && matches(shown, printed)
    })
}

fn text_matches(shown: &str, printed: &str) -> bool {
    if let Some(shown) = shown.strip_prefix('…') {
        let mut starts = printed.char_indices().map(|(start, _)| start).chain([printed.len()]);
        return starts.any(|start| text_matches(shown, &printed[start..]));
    }
    let (number, other) = (leading_number(shown), leading_number(printed));
    if !number.is_empty() {
        let is_any = number.len() > 3 || number.contains('.');
        let is_same = if is_any { !other.is_empty() } else { number == other };
        return is_same && text_matches(&shown[number.len()..], &printed[other.len()..]);
    }
    let (mut shown, mut printed) = (shown.chars(), printed.chars());
    match (shown.next(), printed.next()) {
        (None, None) => true,
        (Some(expected), Some(found)) => expected == found && text_matches(shown.as_str(), printed.as_str()),
        _ => false,
    }
}

/// Returns the number, address or time at the start of a text, or an empty text.
fn leading_number(text: &str) -> &str {
    if !text.starts_with(|c: char| c.is_ascii_digit()) {
        return "";
    }
    let end = text.find(|c: char| !c.is_ascii_digit() && !".:-T".contains(c)).unwrap_or(text.len());
    text[..end].trim_end_matches(|c: char| !c.is_ascii_digit())
}

#[test]
fn only_large_numbers_and_marked_text_may_differ() {
    let matches = |shown: &str, printed: &str| {
        let lines = |text: &str| text.lines().map(str::to_owned).collect::<Vec<_>>();
        matches(&lines(shown), &lines(printed))
    };
    for (shown, printed) in [
        ("token 1008, waited 0.0s", "token 123456, waited 12.25s"),
        ("at 2026-11-29T22:14:03Z.", "at 2031-01-02T03:04:05Z."),
        ("n1  127.0.0.1:7170  up", "n1 127.0.0.1:45123 up"),
        ("held by host-1/4711", "held by host-1/57"),
        ("held by …, …", "held by vm/1 (session 7), vm/2"),
        ("…\nexit code 0", "a\nb\nexit code 0"),
        ("…\nexit code 0", "exit code 0"),
    ] {
        assert!(matches(shown, printed), "{shown:?} {printed:?}");
    }
    for (shown, printed) in [
        ("123", "124"),
        ("exit code 0", "exit code 1"),
        ("slot 1", "slots 1"),
        ("held by …", "held"),
        ("… b", "a c"),
        ("a …b", "a b c"),
        ("a", "a\nb"),
        ("a\nb", "a"),
        ("…\nb", "b\nc"),
    ] {
        assert!(!matches(shown, printed), "{shown:?} {printed:?}");
    }
}
