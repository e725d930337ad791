//! Generates the Rust types of the proto files, from the descriptors that `palisade-schema` has compiled.
//!
//! It adds two things to the client messages: serde attributes for the HTTP API, which uses the same messages as JSON,
//! and a `Debug` implementation that leaves out secrets.

use std::fmt::Write;
use std::path::PathBuf;
use std::{env, fs};

use prost::Message;
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorSet};
use tonic_prost_build::Builder;

/// The package of the messages that clients send and receive.
const CLIENT_PACKAGE: &str = "palisade.v1";
/// Messages that only exist on a stream, never as JSON.
const STREAM_ONLY_MESSAGES: [&str; 6] =
    ["ClientFrame", "ServerFrame", "Request", "Response", "Item", "Event"];

/// Fields that contain a secret.
const SECRET_FIELDS: [&str; 3] = ["key", "access_token", "sequencer"];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=build.rs");
    let descriptors = FileDescriptorSet::decode(palisade_schema::DESCRIPTORS)?;
    let out = PathBuf::from(env::var("OUT_DIR")?);
    fs::write(out.join("palisade.bin"), palisade_schema::DESCRIPTORS)?;
    fs::write(out.join("debug.rs"), debug_without_secrets(&descriptors)?)?;

    // Messages between nodes contain log entries. With the type `Bytes`, these aren't copied when a message is read.
    let mut builder = tonic_prost_build::configure().bytes(".palisade.raft.v1");
    for file in descriptors.file.iter().filter(|file| file.package() == CLIENT_PACKAGE) {
        for enum_type in &file.enum_type {
            builder = with_lowercase_names(builder, &format!(".{CLIENT_PACKAGE}.{}", enum_type.name()));
        }
    }
    for message in client_messages(&descriptors) {
        if !STREAM_ONLY_MESSAGES.contains(&message.name()) {
            builder = with_json(builder, message);
        }
        if has_secret(message) {
            builder = builder.skip_debug([path_of(message)]);
        }
    }
    builder.compile_fds(descriptors)?;
    Ok(())
}

fn client_messages(descriptors: &FileDescriptorSet) -> impl Iterator<Item = &DescriptorProto> {
    let files = descriptors.file.iter().filter(|file| file.package() == CLIENT_PACKAGE);
    files.flat_map(|file| &file.message_type)
}

fn path_of(message: &DescriptorProto) -> String {
    format!(".{CLIENT_PACKAGE}.{}", message.name())
}

/// Returns whether a message contains a secret.
fn has_secret(message: &DescriptorProto) -> bool {
    message.field.iter().any(|field| SECRET_FIELDS.contains(&field.name()))
}

/// Derives serde for the enum or oneof at `path`, with names in snake case, such as `timed_out`.
fn with_lowercase_names(builder: Builder, path: &str) -> Builder {
    builder
        .enum_attribute(path, "#[derive(serde::Serialize, serde::Deserialize)]")
        .enum_attribute(path, "#[serde(rename_all = \"snake_case\")]")
}

/// Derives JSON for a message. Unknown fields are errors, and missing fields have their default.
fn with_json(mut builder: Builder, message: &DescriptorProto) -> Builder {
    let path = path_of(message);
    for inner in &message.enum_type {
        builder = with_lowercase_names(builder, &format!("{path}.{}", inner.name()));
    }
    // Look for a real oneof. The proto compiler also makes a hidden one for each `optional` field.
    let oneof = message.field.iter().find(|field| field.oneof_index.is_some() && !field.proto3_optional());
    if let Some(field) = oneof {
        // A message with a oneof is a watch response. Nodes only send it, so it needs no `Deserialize`. Its JSON is an
        // object with the one field that is set, such as `{"progress": …}`.
        let index = usize::try_from(field.oneof_index()).unwrap_or_default();
        let oneof = format!("{path}.{}", message.oneof_decl[index].name());
        builder = with_lowercase_names(builder, &oneof)
            .message_attribute(&path, "#[derive(serde::Serialize)]")
            .message_attribute(&path, "#[serde(transparent)]");
    } else {
        builder = builder
            .message_attribute(&path, "#[derive(serde::Serialize, serde::Deserialize)]")
            .message_attribute(&path, "#[serde(default, deny_unknown_fields)]");
    }
    // A message with a oneof is never read.
    for field in message.field.iter().filter(|_| oneof.is_none()) {
        builder = builder.field_attribute(format!("{path}.{}", field.name()), json_attribute(field));
    }
    builder
}

/// Returns the attribute that selects the functions in `json.rs` for a field.
fn json_attribute(field: &FieldDescriptorProto) -> String {
    let reader = match field.r#type() {
        Type::Enum => {
            let name = rust_path(field.type_name());
            return format!(
                "#[serde(serialize_with = \"crate::json::write_enum::<{name}, _>\", \
                 deserialize_with = \"crate::json::read_enum::<{name}, _>\")]"
            );
        }
        _ if field.label() == Label::Repeated => "read_or_default",
        Type::Uint32 | Type::Uint64 | Type::Fixed64 if field.proto3_optional() => "read_optional_number",
        Type::Uint32 | Type::Uint64 | Type::Fixed64 => "read_number",
        _ => "read_or_default",
    };
    format!("#[serde(deserialize_with = \"crate::json::{reader}\")]")
}

/// Returns `lock_event::Kind` for `.palisade.v1.LockEvent.Kind`.
fn rust_path(name: &str) -> String {
    let name = name.trim_start_matches(".palisade.v1.");
    let Some((message, inner)) = name.split_once('.') else { return name.to_owned() };
    let mut module = String::new();
    for c in message.chars() {
        if c.is_uppercase() && !module.is_empty() {
            module.push('_');
        }
        module.push(c.to_ascii_lowercase());
    }
    format!("{module}::{inner}")
}

/// Returns Rust code that implements `Debug` for each message with a secret. It leaves the secret out, so that no log
/// shows it.
fn debug_without_secrets(descriptors: &FileDescriptorSet) -> Result<String, std::fmt::Error> {
    let mut code = String::new();
    for message in client_messages(descriptors).filter(|message| has_secret(message)) {
        let name = message.name();
        writeln!(code, "impl std::fmt::Debug for {name} {{")?;
        writeln!(code, "    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {{")?;
        write!(code, "        f.debug_struct({name:?})")?;
        for field in
            message.field.iter().map(|field| field.name()).filter(|name| !SECRET_FIELDS.contains(name))
        {
            write!(code, ".field({field:?}, &self.{field})")?;
        }
        writeln!(code, ".finish_non_exhaustive()\n    }}\n}}")?;
    }
    Ok(code)
}
