//! Chooses the proxy for a request.

use http::Uri;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};

use super::BucketError;
use super::profile::{Setting, variable};

/// Returns the proxy for this URL, or `None` for a direct connection. `server` is its `HOST:PORT`.
pub(super) fn for_url(url: &Uri, server: &str) -> Result<Option<Intercept>, BucketError> {
    // The AWS CLI ignores ALL_PROXY, so a proxy for SOCKS is no reason to fail.
    let general = || either_case("all_proxy").filter(|proxy| !proxy.value.starts_with("socks"));
    let Some(proxy) =
        either_case(&format!("{}_proxy", url.scheme_str().unwrap_or_default())).or_else(general)
    else {
        return Ok(None);
    };
    let exceptions = either_case("no_proxy").map(|list| list.value).unwrap_or_default();
    if is_excepted(&exceptions, url, server) {
        return Ok(None);
    }
    let intercept = Matcher::builder().all(&proxy.value).build_lossy().intercept(url);
    match intercept.filter(|intercept| matches!(intercept.uri().scheme_str(), Some("http" | "https"))) {
        Some(intercept) => Ok(Some(intercept)),
        None => Err(proxy.refuse("must look like http://HOST:PORT or https://HOST:PORT")),
    }
}

/// The variable in lower case wins, even if it is empty.
fn either_case(name: &str) -> Option<Setting> {
    if std::env::var_os(name).is_some() { variable(name) } else { variable(&name.to_uppercase()) }
}

/// The library knows domains and ranges of addresses, but neither ports nor `*` for an address.
fn is_excepted(list: &str, url: &Uri, server: &str) -> bool {
    let names_server = |entry: &str| {
        let entry = entry.trim().trim_start_matches('.').to_lowercase();
        entry == "*" || server == entry || server.ends_with(&format!(".{entry}"))
    };
    let any_proxy = Matcher::builder().all("http://proxy").no(list).build_lossy();
    list.split(',').any(names_server) || any_proxy.intercept(url).is_none()
}
