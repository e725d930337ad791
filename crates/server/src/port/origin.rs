//! Protects against cross-site requests and DNS rebinding. In both attacks, a web page of another site uses its visitor's browser
//! to call a node that the visitor can reach.

use std::net::{IpAddr, SocketAddr};

use axum::extract::Request;
use http::uri::Authority;

use crate::config::ServerConfig;

/// Decides from the headers of a request whether a web page of another site has sent it.
pub(super) struct Origins {
    /// The host names that requests may use, besides IP addresses. `None` means all.
    hosts: Option<Vec<String>>,
}

impl Origins {
    pub(super) fn new(config: &ServerConfig, address: SocketAddr) -> Self {
        let addresses = config.advertise.iter().chain(&config.metrics_listen).chain([&config.listen]);
        let mut hosts: Vec<_> = addresses.filter_map(|address| host_of(address)).collect();
        hosts.extend(["localhost", palisade_host::tls::NODE_NAME].map(str::to_owned));
        hosts.extend(config.tls_names.iter().cloned());
        // Check host names only on a loopback address, and only without certificates from an external PKI. In all other cases,
        // clients may use valid names that this node doesn't know.
        Self { hosts: (address.ip().is_loopback() && config.tls.is_none()).then_some(hosts) }
    }

    /// Returns the text of the response if the request is refused.
    pub(super) fn check(&self, request: &Request) -> Result<(), &'static str> {
        let header = |name| request.headers().get(name).map(|value| value.to_str().unwrap_or_default());
        let authority = request.uri().authority().map(Authority::as_str).or_else(|| header("host"));
        let is_foreign = match header("sec-fetch-site") {
            // Allow a link from another site: the linking page can't read the page that the browser then opens.
            Some(_) if request.method() == "GET" && header("sec-fetch-mode") == Some("navigate") => false,
            Some(site) => !matches!(site, "same-origin" | "none"),
            None => header("origin").is_some_and(|origin| {
                origin.split_once("://").is_none_or(|(_, from)| Some(from) != authority)
            }),
        };
        if is_foreign {
            return Err("this node refuses requests from the web pages of other sites\n");
        }
        // An attacker can point the host name of their page to 127.0.0.1 (DNS rebinding). The browser then treats this node as
        // part of the attacker's site, so the check above passes. But the request still names the attacker's host.
        if authority.is_some_and(|authority| !self.is_own(authority)) {
            return Err("this node listens on loopback and doesn't have this host name; use localhost\n");
        }
        Ok(())
    }

    fn is_own(&self, authority: &str) -> bool {
        let Some(hosts) = &self.hosts else { return true };
        host_of(authority).is_some_and(|host| {
            host.parse::<IpAddr>().is_ok() || hosts.iter().any(|own| own.eq_ignore_ascii_case(&host))
        })
    }
}

fn host_of(authority: &str) -> Option<String> {
    Some(authority.parse::<Authority>().ok()?.host().trim_matches(['[', ']']).to_owned())
}
