//! Shows lock names so that two different ones never look equal. The console has the same rules in `ui/names.js`.

use std::fmt::Write;

use unicode_normalization::is_nfkc;

/// Cyrillic and Greek letters that look like Latin ones.
const LOOK_LATIN: &str = "аеорсухіјѕԁԛԝһАВЕКМНОРСТУХІЈЅοινΑΒΕΖΗΙΚΜΝΟΡΤΥΧ";

/// Returns the name as it is, or else in quotes, as a shell such as bash reads it: `'nightly '`, or `$'cafe\u0301'`.
pub(crate) fn shown(name: &str) -> String {
    let has_twin = |word: &str| {
        !word.is_ascii() && word.chars().all(|letter| letter.is_ascii() || LOOK_LATIN.contains(letter))
    };
    let is_plain = name.trim() == name
        && !name.contains("  ")
        && !name.starts_with(['\'', '$'])
        && is_nfkc(name)
        && !name.split(|letter: char| !letter.is_alphabetic()).any(has_twin);
    if is_plain {
        return name.to_owned();
    }
    if name.is_ascii() && !name.contains('\'') && !name.contains("  ") {
        return format!("'{name}'");
    }
    let mut quoted = "$'".to_owned();
    for letter in name.chars() {
        // Writing to a string can't fail.
        let _ = match letter {
            ' ' if quoted.ends_with(' ') => write!(quoted, "\\x20"),
            '\'' | '\\' => write!(quoted, "\\{letter}"),
            ' '..='~' => write!(quoted, "{letter}"),
            ..='\u{ffff}' => write!(quoted, "\\u{:04x}", u32::from(letter)),
            _ => write!(quoted, "\\U{:08x}", u32::from(letter)),
        };
    }
    quoted + "'"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_shown_as_in_the_shared_cases() {
        let cases: Vec<(String, String)> =
            serde_json::from_str(include_str!("../../../tests/inputs/names.json")).unwrap();
        assert!(cases.len() > 5);
        for (name, expected) in cases {
            assert_eq!(shown(&name), expected);
        }
    }
}
