//! Serves the files of the console at `/ui/`. They are the same for every cluster, so they need no credential. The console gets
//! its data from the API, with the user's access token.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::LazyLock;

use axum::Router as Routes;
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;

#[derive(Hash)]
struct File {
    name: &'static str,
    content_type: &'static str,
    bytes: &'static [u8],
}

/// The files of the folder `ui`. `build.rs` writes this list.
static FILES: &[File] = include!(concat!(env!("OUT_DIR"), "/console.rs"));

/// Changes whenever one of the files does.
static ETAG: LazyLock<String> = LazyLock::new(|| {
    let mut hasher = DefaultHasher::new();
    FILES.hash(&mut hasher);
    format!("\"{:016x}\"", hasher.finish())
});

/// The content security policy. The console shows names that clients have chosen, and it holds the user's access token. A
/// crafted lock name must not be able to steal this token. So the browser must never turn text into HTML or code, or connect to
/// another site.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; \
    base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";

const HEADERS: [(&str, &str); 5] = [
    ("content-security-policy", POLICY),
    ("x-content-type-options", "nosniff"),
    // The console's URLs contain lock names, which other sites must not learn.
    ("referrer-policy", "no-referrer"),
    ("cross-origin-resource-policy", "same-origin"),
    // The browser asks each time, so that it gets the new files after an upgrade.
    ("cache-control", "no-cache"),
];

pub(super) fn routes() -> Routes {
    let redirect = get(|| async { Redirect::temporary("/ui/") });
    Routes::new()
        .route("/", redirect.clone())
        .route("/ui", redirect)
        .route("/ui/", get(serve))
        .route("/ui/{*name}", get(serve))
}

async fn serve(uri: Uri, headers: HeaderMap) -> Response {
    // A name without a dot is a page, such as `lock`. The script of `index.html` draws all pages.
    let name = uri.path().strip_prefix("/ui/").filter(|name| name.contains('.')).unwrap_or("index.html");
    let Some(file) = FILES.iter().find(|file| file.name == name) else {
        return (StatusCode::NOT_FOUND, HEADERS, "the console has no such file\n").into_response();
    };
    let etag = [(header::ETAG, ETAG.as_str())];
    let cached_etags = headers.get(header::IF_NONE_MATCH).and_then(|tags| tags.to_str().ok());
    if cached_etags.is_some_and(|tags| tags.contains(ETAG.as_str())) {
        return (StatusCode::NOT_MODIFIED, HEADERS, etag).into_response();
    }
    (HEADERS, etag, [(header::CONTENT_TYPE, file.content_type)], file.bytes).into_response()
}
