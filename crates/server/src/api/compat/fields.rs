//! Reads the fields of a body or a query, one after another.

use palisade_proto::convert::common::bytes_to_text;
use palisade_proto::v1;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::api::input::Input;
use crate::error::bad_argument;

/// The fields that no method has taken yet. `null` counts as missing.
pub(super) struct Fields(Map<String, Value>);

impl Fields {
    pub(super) fn of_body(bytes: &[u8]) -> Result<Self, v1::Error> {
        Input::Json(bytes).read().map(Self)
    }

    pub(super) fn of_query(query: &str) -> Result<Self, v1::Error> {
        let mut fields = Map::new();
        for (name, value) in form_urlencoded::parse(query.as_bytes()) {
            if fields.insert(name.to_string(), value.into()).is_some() {
                return Err(bad_argument(format!("the query has the field {name:?} twice")));
            }
        }
        Ok(Self(fields))
    }

    /// Fails if a field is left, because the route doesn't know it.
    pub(super) fn finish(&self) -> Result<(), v1::Error> {
        self.0
            .keys()
            .next()
            .map_or(Ok(()), |name| Err(bad_argument(format!("the field {name:?} is unknown here"))))
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.0.get(name).is_some_and(|value| !value.is_null())
    }

    pub(super) fn optional<T: Field>(&mut self, name: &str) -> Result<Option<T>, v1::Error> {
        let value = self.0.remove(name).filter(|value| !value.is_null());
        let invalid = || bad_argument(format!("the field {name:?} must be {}", T::EXPECTED));
        value.map(|value| T::read(value).ok_or_else(invalid)).transpose()
    }

    pub(super) fn required<T: Field>(&mut self, name: &str) -> Result<T, v1::Error> {
        self.optional(name)?.ok_or_else(|| bad_argument(format!("the field {name:?} is missing")))
    }

    pub(super) fn or_default<T: Field + Default>(&mut self, name: &str) -> Result<T, v1::Error> {
        Ok(self.optional(name)?.unwrap_or_default())
    }

    /// Reads a list of objects, each with `read`.
    pub(super) fn list<T>(
        &mut self,
        name: &str,
        read: impl Fn(&mut Self) -> Result<T, v1::Error>,
    ) -> Result<Vec<T>, v1::Error> {
        let items: Vec<Self> = self.or_default(name)?;
        items
            .into_iter()
            .map(|mut item| read(&mut item).and_then(|value| item.finish().map(|()| value)))
            .collect()
    }
}

/// The type of a field.
pub(super) trait Field: Sized {
    const EXPECTED: &str;
    fn read(value: Value) -> Option<Self>;
}

/// Reads a value, or a string with the value.
fn from_value_or_text<T: DeserializeOwned + std::str::FromStr>(value: Value) -> Option<T> {
    match value {
        Value::String(text) => text.parse().ok(),
        value => serde_json::from_value(value).ok(),
    }
}

impl Field for u64 {
    const EXPECTED: &str = "a whole number from 0 to 2^64 - 1";
    fn read(value: Value) -> Option<Self> {
        from_value_or_text(value)
    }
}

impl Field for u32 {
    const EXPECTED: &str = "a whole number from 0 to 2^32 - 1";
    fn read(value: Value) -> Option<Self> {
        from_value_or_text(value)
    }
}

impl Field for bool {
    const EXPECTED: &str = "true or false";
    fn read(value: Value) -> Option<Self> {
        from_value_or_text(value)
    }
}

impl Field for String {
    const EXPECTED: &str = "a string";
    fn read(value: Value) -> Option<Self> {
        serde_json::from_value(value).ok()
    }
}

impl Field for v1::Mode {
    const EXPECTED: &str = "\"exclusive\" or \"shared\"";
    fn read(value: Value) -> Option<Self> {
        serde_json::from_value(value).ok().filter(|mode| *mode != Self::Unspecified)
    }
}

impl Field for Fields {
    const EXPECTED: &str = "an object";
    fn read(value: Value) -> Option<Self> {
        serde_json::from_value(value).ok().map(Self)
    }
}

impl<T: Field> Field for Vec<T> {
    const EXPECTED: &str = "a list whose items have the right type";
    fn read(value: Value) -> Option<Self> {
        let Value::Array(items) = value else { return None };
        items.into_iter().map(T::read).collect()
    }
}

pub(super) struct Secret(pub(super) Vec<u8>);

impl Field for Secret {
    const EXPECTED: &str = "1 to 64 bytes, each as two hexadecimal digits";
    fn read(value: Value) -> Option<Self> {
        from_hex(value.as_str()?).filter(|bytes| (1..=64).contains(&bytes.len())).map(Self)
    }
}

/// Metadata or a checkpoint, as the text that today's messages have.
#[derive(Default)]
pub(super) struct Bytes(pub(super) String);

impl Field for Bytes {
    const EXPECTED: &str = "a string, or {\"hex\": \"00ff\"}";
    fn read(value: Value) -> Option<Self> {
        match value {
            Value::String(text) => Some(Self(text)),
            Value::Object(fields) if fields.len() == 1 => {
                Some(Self(bytes_to_text(&from_hex(fields.get("hex")?.as_str()?)?)))
            }
            _ => None,
        }
    }
}

fn from_hex(digits: &str) -> Option<Vec<u8>> {
    let byte = |pair: &[u8]| {
        let [high, low] = *pair else { return None };
        u8::try_from(char::from(high).to_digit(16)? * 16 + char::from(low).to_digit(16)?).ok()
    };
    digits.as_bytes().chunks(2).map(byte).collect()
}
