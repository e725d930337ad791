//! Converts messages to and from JSON. `build.rs` derives most of the code, and this module contains the rest.
//!
//! Unlike in protobuf's standard JSON mapping, 64-bit integers are JSON numbers. Tokens, session IDs and log indexes are
//! below 2^53, so JavaScript reads them exactly. Enums are lowercase strings, and `null` stands for an unspecified value.
//! Responses include the fields that have their default value. In a request, `null` stands for a missing field, and `5000.0` for
//! `5000`, because that is how many languages write them.

use std::fmt;

use serde::de::{Error, Unexpected, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

use crate::convert::{ErrorName, error_code};
use crate::v1;

/// An unknown name must be this similar to a known one to be treated as a typing mistake. 1 means equal.
const SIMILARITY_MIN: f64 = 0.7;
/// Above this number, a number with a decimal point may have been rounded.
const EXACT_MAX: f64 = 9_007_199_254_740_991.0;

/// Writes an enum field as the name of its value, or as `null` if the value is unspecified or unknown. `prost` stores
/// the field as a number, so serde would write that number otherwise.
pub(crate) fn write_enum<E: TryFrom<i32> + Serialize, S: Serializer>(
    value: &i32,
    to: S,
) -> Result<S::Ok, S::Error> {
    E::try_from(*value).ok().filter(|_| *value != 0).serialize(to)
}

/// Reads an enum field that [`write_enum`] wrote.
pub(crate) fn read_enum<'de, E: Into<i32> + Deserialize<'de>, D: Deserializer<'de>>(
    from: D,
) -> Result<i32, D::Error> {
    Ok(Option::<E>::deserialize(from)?.map_or(0, Into::into))
}

pub(crate) fn read_or_default<'de, T: Default + Deserialize<'de>, D: Deserializer<'de>>(
    from: D,
) -> Result<T, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}

pub(crate) fn read_number<'de, T: Default + TryFrom<u64>, D: Deserializer<'de>>(
    from: D,
) -> Result<T, D::Error> {
    Ok(read_optional_number(from)?.unwrap_or_default())
}

pub(crate) fn read_optional_number<'de, T: TryFrom<u64>, D: Deserializer<'de>>(
    from: D,
) -> Result<Option<T>, D::Error> {
    let narrow = |number| T::try_from(number).map_err(|_| Error::custom(format!("{number} is too large")));
    from.deserialize_option(WholeNumber)?.map(narrow).transpose()
}

struct WholeNumber;

impl<'de> Visitor<'de> for WholeNumber {
    type Value = Option<u64>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a whole number that isn't negative")
    }

    fn visit_none<E: Error>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_some<D: Deserializer<'de>>(self, from: D) -> Result<Self::Value, D::Error> {
        from.deserialize_u64(self)
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Self::Value, E> {
        Ok(Some(number))
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<Self::Value, E> {
        if number.fract() != 0.0 || !(0.0..=EXACT_MAX).contains(&number) {
            return Err(E::invalid_value(Unexpected::Float(number), &self));
        }
        Ok(Some(number as u64))
    }
}

/// Makes the error of a JSON parser easier to understand: for an unknown field or enum value, it suggests the most similar one.
pub fn explain(error: &str) -> String {
    // Such an error has the unknown name first, and then the known ones, each in backticks:
    // "unknown field `lok`, expected one of `lock`, `slot` at line 1 column 6"
    let names: Vec<&str> = error.split('`').skip(1).step_by(2).collect();
    let [unknown, known @ ..] = names.as_slice() else { return error.to_owned() };
    if !error.starts_with("unknown") {
        return error.to_owned();
    }
    let closest = known.iter().max_by(|a, b| strsim::jaro(a, unknown).total_cmp(&strsim::jaro(b, unknown)));
    match closest {
        Some(name) if strsim::jaro(name, unknown) > SIMILARITY_MIN => {
            format!("{unknown:?} is unknown; did you mean {name:?}?")
        }
        _ => error.to_owned(),
    }
}

/// Returns an error as a problem document (RFC 9457), without the fields that are empty.
pub fn problem(error: &v1::Error) -> Value {
    let mut problem = serde_json::to_value(error).unwrap_or_default();
    drop_empty(&mut problem);
    let Some(fields) = problem.as_object_mut() else { return problem };
    fields.remove("name");
    let detail = fields.remove("message").unwrap_or_default();
    fields.insert("type".to_owned(), format!("urn:palisade:error:{}", error.name).into());
    fields.insert("title".to_owned(), error.name.as_str().into());
    fields.insert("status".to_owned(), error_code(&error.name).1.into());
    fields.insert("detail".to_owned(), detail);
    fields.insert("advice".to_owned(), advice(error).into());
    problem
}

/// Returns what to do about an error, as plain text.
pub fn advice(error: &v1::Error) -> Option<String> {
    ErrorName::parse(&error.name).map(|name| name.row().advice.replace(['*', '`'], ""))
}

/// Removes the fields that are `null`, `false`, 0, `""` or an empty list, also from nested objects.
fn drop_empty(value: &mut Value) {
    let Some(fields) = value.as_object_mut() else { return };
    fields.retain(|_, field| {
        drop_empty(field);
        !matches!(field, Value::Null | Value::Bool(false))
            && field != &Value::from(0)
            && field != &Value::from("")
            && field.as_array().is_none_or(|items| !items.is_empty())
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse<T: serde::de::DeserializeOwned>(text: &str) -> Result<T, String> {
        serde_json::from_str(text).map_err(|error| super::explain(&error.to_string()))
    }

    #[test]
    fn json_has_plain_numbers_and_enum_names() {
        let text = r#"{"lock":"a","slot":0,"mode":"shared","token":9007199254740991}"#;
        let item: v1::CheckItem = parse(text).expect("the request is valid");
        assert_eq!((item.mode(), item.token), (v1::Mode::Shared, 9_007_199_254_740_991));
        let written = serde_json::to_value(&item).expect("the JSON is valid");
        assert_eq!(
            (&written["token"], &written["mode"]),
            (&9_007_199_254_740_991_u64.into(), &"shared".into())
        );
        assert!(written["sequencer"] == "" && written.get("number").is_some(), "all fields are written");
        let unspecified = serde_json::to_value(v1::CheckItem::default()).expect("the JSON is valid");
        assert!(unspecified["mode"].is_null());
        assert_eq!(parse::<v1::CheckItem>(&unspecified.to_string()), Ok(v1::CheckItem::default()));
    }

    #[test]
    fn error_suggests_the_correct_name_for_a_typo() {
        let error = parse::<v1::LockRequest>(r#"{"lok":"a"}"#).expect_err("unknown");
        assert_eq!(error, r#""lok" is unknown; did you mean "lock"?"#);
        let error = parse::<v1::LockRequest>(r#"{"mode":"exclusiv"}"#).expect_err("unknown");
        assert_eq!(error, r#""exclusiv" is unknown; did you mean "exclusive"?"#);
        let error = parse::<v1::LockRequest>(r#"{"zzz":1}"#).expect_err("unknown");
        assert!(error.contains("expected one of"), "{error}");
    }

    #[test]
    fn watch_response_has_the_name_of_its_event() {
        let position = v1::LogPosition { incarnation: String::new(), index: 7 };
        let response = v1::WatchResponse { event: Some(v1::watch_response::Event::Progress(position)) };
        assert_eq!(
            serde_json::to_string(&response).expect("the JSON is valid"),
            r#"{"progress":{"incarnation":"","index":7}}"#
        );
    }

    #[test]
    fn debug_output_hides_the_key() {
        let request =
            v1::LockRequest { key: "0123456789abcdef".into(), lock: "a".into(), ..Default::default() };
        let shown = format!("{request:?}");
        assert!(shown.contains("\"a\"") && !shown.contains("0123456789abcdef"), "{shown}");
    }

    #[test]
    fn problem_document_has_only_set_fields() {
        let holder = v1::Holder { client: "worker-b".into(), token: 34, ..v1::Holder::default() };
        let error = v1::Error { holder: Some(holder), waiting: 2, ..ErrorName::LockHeld.error("held") };
        let problem = problem(&error);
        assert_eq!(
            (&problem["title"], &problem["status"], &problem["detail"]),
            (&"LOCK_HELD".into(), &409.into(), &"held".into())
        );
        assert_eq!(problem["holder"], serde_json::json!({ "client": "worker-b", "token": 34 }));
        assert!(problem.get("limit").is_none() && problem["advice"].is_string());
    }
}
