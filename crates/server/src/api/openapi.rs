//! Describes the HTTP API in OpenAPI 3.1. The paths come from the table of operations, and everything else from the protos.

use std::sync::LazyLock;

use serde_json::{Map, Value, json};

use super::openapi_schemas::{Direction, Schemas, described};
use super::operations::http_operations;
use super::table::HttpOperation;

/// The content of `/openapi.json`.
pub(super) static DOCUMENT: LazyLock<String> = LazyLock::new(|| format!("{:#}\n", document()));

fn document() -> Value {
    let mut schemas = Schemas::new();
    let mut paths: Map<String, Value> = http_operations()
        .iter()
        .map(|row| (format!("/v1/{}", row.name), methods(row, &mut schemas)))
        .collect();
    paths.insert("/v1/watch".to_owned(), watch(&mut schemas));
    for (path, name, media_type, text) in [
        (
            "/health",
            "health",
            "application/json",
            "The node's readiness and the current leader. Returns 503 if the node isn't ready.",
        ),
        ("/readyz", "readyz", "text/plain", "Readiness check. Returns 503 if the node isn't ready."),
        ("/livez", "livez", "text/plain", "Liveness check. Succeeds if the node is running."),
        (
            "/.well-known/jwks.json",
            "jwks",
            "application/jwk-set+json",
            "The public keys that verify sequencers.",
        ),
        (
            "/.well-known/authority.pem",
            "authority",
            "application/x-pem-file",
            "The CA certificate that signed the node's certificate.",
        ),
    ] {
        let response = json!({ "description": text, "content": { media_type: {} } });
        let responses = json!({ "200": response, "default": { "description": "The node is not ready or could not serve the request." } });
        paths.insert(
            path.to_owned(),
            json!({ "get": { "operationId": name, "security": [], "responses": responses } }),
        );
    }
    let problem = json!({ "application/problem+json": { "schema": problem(&mut schemas) } });
    json!({
        "openapi": "3.1.0",
        "info": { "title": "Palisade", "version": palisade_raft::program_version(), "license": { "name": "MIT OR Apache-2.0" } },
        "security": [{ "access_token": [] }],
        "paths": paths,
        "components": {
            "schemas": schemas.used,
            "responses": { "Problem": { "description": "An error (RFC 9457). `title` is its stable name.", "content": problem } },
            "securitySchemes": { "access_token": { "type": "http", "scheme": "bearer" } },
        },
    })
}

fn methods(row: &HttpOperation, schemas: &mut Schemas) -> Value {
    let response =
        json!({ "application/json": { "schema": schemas.reference(row.response, Direction::Response) } });
    let mut common = json!({ "responses": responses(&response) });
    if schemas.properties(row.response, Direction::Response).contains_key("queue_position") {
        common["responses"]["202"] = json!({ "description": "The request is still waiting for the lock. Call again.", "content": response });
    }
    if !row.needs_credential {
        common["security"] = json!([]);
    }
    let common = described(common, schemas.method_comment(row.request));
    let mut methods = json!({ "post": common });
    let request =
        json!({ "application/json": { "schema": schemas.reference(row.request, Direction::Request) } });
    methods["post"]["operationId"] = row.name.into();
    methods["post"]["requestBody"] = json!({ "required": true, "content": request });
    if row.allows_get {
        methods["get"] = common;
        methods["get"]["operationId"] = format!("{}_by_query", row.name).into();
        methods["get"]["parameters"] = schemas.parameters(row.request).into();
    }
    methods
}

fn watch(schemas: &mut Schemas) -> Value {
    let parameter = |name: &str, kind: &str, about: &str| json!({ "name": name, "in": "query", "description": about, "schema": { "type": kind } });
    let mut parameters = schemas.parameters("WatchRequest");
    parameters.push(parameter("after", "string", "The `id` of the last event that the caller received."));
    parameters.push(parameter("compact", "boolean", "If true, snapshots omit empty fields."));
    schemas.reference("WatchResponse", Direction::Response);
    json!({ "get": {
        "operationId": "watch",
        "description": "Streams lock events as server-sent events. Each event's data contains the fields of `WatchResponse`.",
        "parameters": parameters,
        "responses": responses(&json!({ "text/event-stream": {} })),
    } })
}

fn responses(success: &Value) -> Value {
    json!({ "200": { "description": "Success.", "content": success }, "default": { "$ref": "#/components/responses/Problem" } })
}

/// Returns the schema of `palisade_proto::json::problem`, which leaves out empty fields, also in nested objects.
fn problem(schemas: &mut Schemas) -> Value {
    let mut properties = schemas.properties("Error", Direction::Request);
    properties.retain(|name, _| name != "name" && name != "message");
    properties.extend(["type", "title", "detail"].map(|name| (name.to_owned(), json!({ "type": "string" }))));
    properties.insert("status".to_owned(), json!({ "type": "integer" }));
    properties.insert("advice".to_owned(), json!({ "type": ["string", "null"] }));
    json!({ "type": "object", "required": ["type", "title", "status"], "properties": properties })
}
