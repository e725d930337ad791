//! Derives JSON schemas from the descriptors of the protos. They describe the JSON of `palisade_proto::json`.

use std::collections::BTreeMap;

use prost::Message;
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, FileDescriptorSet,
};
use serde_json::{Map, Value, json};

// The numbers of fields in descriptor.proto, by which a file locates its comments.
pub(super) const MESSAGES: i32 = 4;
pub(super) const SERVICES: i32 = 6;
/// The fields of a message, and the methods of a service.
pub(super) const MEMBERS: i32 = 2;

/// In a request, a field can be missing or `null`, and an unknown one is an error. A response has all its fields.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Request,
    Response,
}

pub(super) struct Schemas {
    pub(super) files: Vec<FileDescriptorProto>,
    /// The schemas that were referred to so far, by name.
    pub(super) used: BTreeMap<String, Value>,
}

impl Schemas {
    pub(super) fn new() -> Self {
        let mut files = FileDescriptorSet::decode(palisade_proto::DESCRIPTORS).unwrap_or_default().file;
        files.retain(|file| file.package() == "palisade.v1");
        Self { files, used: BTreeMap::new() }
    }

    /// Returns the comment of the gRPC method that takes this message.
    pub(super) fn method_comment(&self, request: &str) -> Option<String> {
        self.files.iter().find_map(|file| {
            let mut methods = (0..).zip(&file.service.first()?.method);
            let (at, _) =
                methods.find(|(_, method)| last_part(method.input_type()) == schema_name(request))?;
            comment(file, &[SERVICES, 0, MEMBERS, at])
        })
    }

    /// Returns a reference to the schema of a message, and adds that schema to `used`.
    pub(super) fn reference(&mut self, message: &str, direction: Direction) -> Value {
        let is_shared = direction == Direction::Request && !message.ends_with("Request");
        let name = schema_name(message).to_owned() + if is_shared { "Input" } else { "" };
        if !self.used.contains_key(&name) {
            self.used.insert(name.clone(), Value::Null);
            let schema = self.message(message, direction);
            self.used.insert(name.clone(), schema);
        }
        json!({ "$ref": format!("#/components/schemas/{name}") })
    }

    /// Returns the fields of a request that a query can have.
    pub(super) fn parameters(&mut self, request: &str) -> Vec<Value> {
        let fields = self.fields(request).into_iter();
        let plain =
            fields.filter(|(field, _)| field.label() != Label::Repeated && field.r#type() != Type::Message);
        let parameter = |(field, comment): (FieldDescriptorProto, _)| {
            let schema = self.single_value(&field, Direction::Request);
            described(json!({ "name": field.name(), "in": "query", "schema": schema }), comment)
        };
        plain.map(parameter).collect()
    }

    /// Returns the schemas of a message's fields.
    pub(super) fn properties(&mut self, message: &str, direction: Direction) -> Map<String, Value> {
        let fields = self.fields(message);
        let property = |(field, comment): (FieldDescriptorProto, _)| {
            let (mut schema, is_list) =
                (self.single_value(&field, direction), field.label() == Label::Repeated);
            if is_list {
                schema = json!({ "type": "array", "items": schema });
            }
            let is_optional = field.proto3_optional() || matches!(field.r#type(), Type::Message | Type::Enum);
            if direction == Direction::Request || (is_optional && !is_list) {
                schema = json!({ "anyOf": [schema, { "type": "null" }] });
            }
            (field.name().to_owned(), described(schema, comment))
        };
        fields.into_iter().map(property).collect()
    }

    fn message(&mut self, name: &str, direction: Direction) -> Value {
        let properties = self.properties(name, direction);
        let mut schema = json!({ "type": "object", "properties": properties });
        let is_oneof =
            |(field, _): &(FieldDescriptorProto, _)| field.oneof_index.is_some() && !field.proto3_optional();
        match direction {
            Direction::Request => schema["additionalProperties"] = false.into(),
            Direction::Response if self.fields(name).iter().any(is_oneof) => {
                schema["maxProperties"] = 1.into()
            }
            Direction::Response => schema["required"] = properties.keys().cloned().collect(),
        }
        described(schema, self.message_comment(name))
    }

    pub(super) fn message_comment(&self, name: &str) -> Option<String> {
        self.find(name).and_then(|(file, at, _)| comment(file, &[MESSAGES, at]))
    }

    fn single_value(&mut self, field: &FieldDescriptorProto, direction: Direction) -> Value {
        let integer =
            |minimum: i64, maximum: u64| json!({ "type": "integer", "minimum": minimum, "maximum": maximum });
        match field.r#type() {
            Type::Message | Type::Group => self.reference(last_part(field.type_name()), direction),
            Type::Enum => json!({ "type": "string", "enum": self.enum_names(field.type_name(), direction) }),
            Type::String => json!({ "type": "string" }),
            Type::Bytes => json!({ "type": "array", "items": integer(0, 255) }),
            Type::Bool => json!({ "type": "boolean" }),
            Type::Float | Type::Double => json!({ "type": "number" }),
            Type::Uint32 | Type::Fixed32 => integer(0, u32::MAX.into()),
            Type::Uint64 | Type::Fixed64 => integer(0, u64::MAX),
            Type::Int32 | Type::Sint32 | Type::Sfixed32 => {
                integer(i32::MIN.into(), i32::MAX.unsigned_abs().into())
            }
            Type::Int64 | Type::Sint64 | Type::Sfixed64 => integer(i64::MIN, i64::MAX.unsigned_abs()),
        }
    }

    /// Returns `shared` for `MODE_SHARED`. A response has `null` instead of the first value, `unspecified`.
    pub(super) fn enum_names(&self, path: &str, direction: Direction) -> Vec<String> {
        let name = last_part(path);
        let parent = path.strip_suffix(name).map(|path| last_part(path.trim_end_matches('.')));
        let candidates: Vec<&EnumDescriptorProto> = match parent.and_then(|parent| self.find(parent)) {
            Some((_, _, message)) => message.enum_type.iter().collect(),
            None => self.files.iter().flat_map(|file| &file.enum_type).collect(),
        };
        let values =
            candidates.into_iter().find(|found| found.name() == name).map_or(&[][..], |found| &found.value);
        let prefix =
            values.first().and_then(|first| first.name().strip_suffix("UNSPECIFIED")).unwrap_or_default();
        let named = values.iter().skip(usize::from(direction == Direction::Response));
        named.map(|value| value.name().trim_prefix(prefix).to_lowercase()).collect()
    }

    /// Returns the fields of a message with their comments.
    pub(super) fn fields(&self, name: &str) -> Vec<(FieldDescriptorProto, Option<String>)> {
        let Some((file, at, message)) = self.find(name) else { return Vec::new() };
        let fields = (0..).zip(&message.field);
        fields
            .map(|(number, field)| (field.clone(), comment(file, &[MESSAGES, at, MEMBERS, number])))
            .collect()
    }

    /// Returns a message with its file, and its position there.
    fn find(&self, name: &str) -> Option<(&FileDescriptorProto, i32, &DescriptorProto)> {
        self.files.iter().find_map(|file| {
            let (at, message) = (0..).zip(&file.message_type).find(|(_, message)| message.name() == name)?;
            Some((file, at, message))
        })
    }
}

/// A message that only HTTP takes has the name of its counterpart in gRPC.
pub(super) fn schema_name(message: &str) -> &str {
    message.strip_prefix("Http").or_else(|| message.strip_prefix("Json")).unwrap_or(message)
}

pub(super) fn last_part(path: &str) -> &str {
    path.rsplit('.').next().unwrap_or(path)
}

pub(super) fn comment(file: &FileDescriptorProto, path: &[i32]) -> Option<String> {
    let location = file.source_code_info.as_ref()?.location.iter().find(|location| location.path == path)?;
    let lines = location.leading_comments.as_ref()?.lines().filter(|line| !line.contains("buf:lint"));
    Some(lines.flat_map(str::split_whitespace).collect::<Vec<_>>().join(" "))
}

pub(super) fn described(mut object: Value, comment: Option<String>) -> Value {
    if let Some(comment) = comment {
        object["description"] = comment.into();
    }
    object
}
