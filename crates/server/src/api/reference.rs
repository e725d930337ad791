//! Generates docs/reference/api.md from the protos and the table of operations.
//!
//! The test fails if the page is out of date. `UPDATE_DOCS=1 cargo test --lib references` rewrites it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use palisade_proto::SecondCopy;
use palisade_proto::convert::watch::Filter;
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, MethodDescriptorProto};

use super::openapi_schemas::{
    Direction, MEMBERS, MESSAGES, SERVICES, Schemas, comment, last_part, schema_name,
};
use super::operations::{http_operations, visit_rules};
use super::table::ApiMethod;
use crate::security::access::{Access, Locks};
use crate::watches::{FloorFormat, StreamFormat, WatchFormat};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/api.md");
/// The page is written by hand up to this line.
const MARK: &str = "<!-- The rest of this page is generated: UPDATE_DOCS=1 cargo test --lib references -->\n";
/// The fields by which the cluster recognizes a copy of a request. The first one that a message has counts.
const NUMBERING_FIELDS: [&str; 4] = ["request_id", "revision", "report", "number"];
const ANY: &str = "any credential";
const SESSION: &str = "session key";
// The numbers of the fields in descriptor.proto that hold the enums of a file and of a message.
const FILE_ENUMS: i32 = 5;
const MESSAGE_ENUMS: i32 = 4;

struct Reference {
    schemas: Schemas,
    /// The permission and the effect of a second copy, by operation.
    rules: BTreeMap<&'static str, (String, SecondCopy)>,
    /// The messages that the page has linked to so far.
    linked: BTreeSet<String>,
    /// The full names of the enums that it has linked to.
    enums: BTreeSet<String>,
}

impl Reference {
    fn new() -> Self {
        let mut rules = BTreeMap::new();
        // A node answers only reads by itself, and requests that a session key and a number identify.
        visit_rules(|name, access, op| {
            rules.insert(name, (permission(access), op.map_or(SecondCopy::Harmless, SecondCopy::of)));
        });
        let all = Filter::Prefix(String::new());
        for (name, access) in [
            ("stream", Access::Anyone),
            ("watch", WatchFormat::access(&all)),
            ("watch_floors", FloorFormat::access(&all)),
        ] {
            rules.insert(name, (permission(&access), SecondCopy::Harmless));
        }
        for public in http_operations().iter().filter(|row| !row.needs_credential) {
            rules.insert(public.name, ("none, not even a credential".to_owned(), SecondCopy::Harmless));
        }
        Self { schemas: Schemas::new(), rules, linked: BTreeSet::new(), enums: BTreeSet::new() }
    }

    fn operations(&mut self) -> String {
        let file = self.schemas.files.iter().find(|file| !file.service.is_empty()).unwrap().clone();
        let mut text = String::new();
        for (at, method) in (0..).zip(&file.service[0].method) {
            let path = [SERVICES, 0, MEMBERS, at];
            text += &section_before(&file, &path).unwrap_or_default();
            let purpose = comment(&file, &path).unwrap_or_else(|| panic!("{} has no comment", method.name()));
            text += &self.operation(method, &purpose);
        }
        text
    }

    fn operation(&mut self, method: &MethodDescriptorProto, purpose: &str) -> String {
        let path = format!("/palisade.v1.LockService/{}", method.name());
        let http = http_operations()
            .into_iter()
            .find(|row| schema_name(row.request) == last_part(method.input_type()));
        let name = http.as_ref().map_or_else(|| ApiMethod::at(&path).unwrap().name, |row| row.name);
        let request = http.as_ref().map_or(last_part(method.input_type()), |row| row.request);
        let (mut permission, second_copy) = self.rules[name].clone();
        // `unlock` verifies the session key in its handler.
        if permission == ANY && self.schemas.fields(request).iter().any(|(field, _)| field.name() == "key") {
            permission = SESSION.to_owned();
        }
        let retry = self.retry_rule(second_copy, request);
        let messages = if method.client_streaming() {
            "[the stream protocol](../internals/protocol.md)".to_owned()
        } else {
            let response = last_part(method.output_type());
            format!("{}, {}", self.link("request", request), self.link("response", response))
        };
        let get = if http.is_some_and(|row| row.allows_get) { " (GET)" } else { "" };
        format!("| `{name}`{get} | {purpose} | {permission} | {retry} | {messages} |\n")
    }

    fn retry_rule(&self, second_copy: SecondCopy, request: &str) -> String {
        match second_copy {
            SecondCopy::Harmless => "safe".to_owned(),
            SecondCopy::Overwrites => "overwrites".to_owned(),
            SecondCopy::RunsAgain => {
                let fields = self.schemas.fields(request);
                let has = |name: &&str| fields.iter().any(|(field, _)| field.name() == *name);
                format!("safe with `{}`", NUMBERING_FIELDS.into_iter().find(has).unwrap())
            }
        }
    }

    /// Returns a link to a message, or only the words for an empty one.
    fn link(&mut self, words: &str, message: &str) -> String {
        if self.schemas.fields(message).is_empty() {
            return format!("empty {words}");
        }
        self.linked.insert(message.to_owned());
        format!("[{words}](#{})", schema_name(message).to_lowercase())
    }

    /// Describes every linked message, including those that the descriptions link to.
    fn messages(&mut self) -> String {
        let mut described = BTreeMap::new();
        while let Some(message) = self.linked.pop_first() {
            let name = schema_name(&message).to_owned();
            described.entry(name).or_insert_with(|| self.message(&message));
        }
        described.into_values().collect()
    }

    fn message(&mut self, message: &str) -> String {
        let about = self.schemas.message_comment(message).map(|about| about + "\n\n").unwrap_or_default();
        let mut text = format!(
            "\n### {}\n\n{about}| Field | Type | Description |\n|---|---|---|\n",
            schema_name(message)
        );
        for (field, about) in self.schemas.fields(message) {
            let about = about.map(|about| about + " ").unwrap_or_default();
            text += &format!("| `{}` | {} | {about}|\n", field.name(), self.type_of(&field));
        }
        text
    }

    fn enums(&self) -> String {
        let mut text = String::new();
        for path in &self.enums {
            text += &format!("\n### {}\n\n| Value | Description |\n|---|---|\n", enum_name(path));
            let (file, location) =
                self.schemas.files.iter().find_map(|file| Some((file, locate_enum(file, path)?))).unwrap();
            for (at, value) in (1..).zip(self.schemas.enum_names(path, Direction::Response)) {
                let about = comment(file, &[&location[..], &[MEMBERS, at]].concat());
                text += &format!("| `{value}` | {}|\n", about.map(|about| about + " ").unwrap_or_default());
            }
        }
        text
    }

    fn type_of(&mut self, field: &FieldDescriptorProto) -> String {
        let single = match field.r#type() {
            Type::Message => {
                self.link(schema_name(last_part(field.type_name())), last_part(field.type_name()))
            }
            Type::Enum => {
                self.enums.insert(field.type_name().to_owned());
                let name = enum_name(field.type_name());
                format!("[{name}](#{})", name.to_lowercase())
            }
            Type::String => "string".to_owned(),
            Type::Bytes => "bytes".to_owned(),
            Type::Bool => "boolean".to_owned(),
            Type::Float | Type::Double => "number".to_owned(),
            _ => "integer".to_owned(),
        };
        match field.label() {
            Label::Repeated => format!("list of {single}"),
            _ if field.proto3_optional() => format!("optional {single}"),
            _ => single,
        }
    }
}

/// Returns the heading and the table head that a detached comment before a method stands for.
fn section_before(file: &FileDescriptorProto, method: &[i32]) -> Option<String> {
    let location =
        file.source_code_info.as_ref()?.location.iter().find(|location| location.path == method)?;
    let words: Vec<&str> = location.leading_detached_comments.last()?.split_whitespace().collect();
    let text = words.join(" ");
    let (heading, about) = text.split_once(". ")?;
    Some(format!(
        "\n## {heading}\n\n{about}\n\n| Operation | Purpose | Permission | Retry | Messages |\n|---|---|---|---|---|\n"
    ))
}

/// Returns `CheckResultState` for `.palisade.v1.CheckResult.State`.
fn enum_name(path: &str) -> String {
    path.trim_start_matches(".palisade.v1.").replace('.', "")
}

/// Returns the location of an enum, if this file defines it.
fn locate_enum(file: &FileDescriptorProto, path: &str) -> Option<Vec<i32>> {
    let position = |enums: &[EnumDescriptorProto]| {
        Some((0..).zip(enums).find(|(_, it)| it.name() == last_part(path))?.0)
    };
    match path.trim_start_matches(".palisade.v1.").split_once('.') {
        None => Some(vec![FILE_ENUMS, position(&file.enum_type)?]),
        Some((parent, _)) => {
            let (at, message) =
                (0..).zip(&file.message_type).find(|(_, message)| message.name() == parent)?;
            Some(vec![MESSAGES, at, MESSAGE_ENUMS, position(&message.enum_type)?])
        }
    }
}

fn permission(access: &Access<'_>) -> String {
    match access {
        Access::Anyone | Access::Status | Access::To(_, Locks::Unsigned(_)) => ANY.to_owned(),
        Access::Session(_) => SESSION.to_owned(),
        Access::Acquire(..) => "session key and `acquire`".to_owned(),
        Access::To(verb, _) => format!("`{verb:?}`").to_lowercase(),
    }
}

#[test]
fn references_have_every_operation_of_the_code() {
    let text = fs::read_to_string(PAGE).unwrap();
    let (introduction, _) = text.split_once(MARK).unwrap();
    let mut reference = Reference::new();
    let (operations, messages) = (reference.operations(), reference.messages());
    let current =
        format!("{introduction}{MARK}{operations}\n## Messages\n{messages}\n## Enums\n{}", reference.enums());
    if std::env::var_os("UPDATE_DOCS").is_some() {
        fs::write(PAGE, current).unwrap();
    } else {
        assert!(text == current, "api.md is out of date; run: UPDATE_DOCS=1 cargo test --lib references");
    }
}
