//! Protects against cross-site requests and DNS rebinding. In both attacks, a web page of another site uses its visitor's browser
//! to call a node that the visitor can reach.

use std::net::{IpAddr, SocketAddr};

use axum::extract::Request;
use http::uri::Authority;

use crate::config::ServerConfig;

/// Decides from the headers of a request whether a web page of another site has sent it.
pub(super) struct Origins {
    /// The host names of this node.
    hosts: Vec<String>,
    others: OtherNames,
}

/// Which host names requests may use, besides the node's own ones and IP addresses.
enum OtherNames {
    None,
    /// Those that no web site can have, such as the name of a container.
    Private,
    All,
}

/// Nobody can register a name in these domains.
const PRIVATE_DOMAINS: [&str; 3] = ["internal", "local", "localhost"];

impl Origins {
    pub(super) fn new(config: &ServerConfig, address: SocketAddr) -> Self {
        let addresses = config.advertise.iter().chain(&config.metrics_listen).chain([&config.listen]);
        let mut hosts: Vec<_> = addresses.filter_map(|address| host_of(address)).collect();
        hosts.extend(["localhost", palisade_host::tls::NODE_NAME].map(str::to_owned));
        hosts.extend(config.tls_names.iter().cloned());
        // Beyond loopback, or with certificates from an external PKI, clients may use valid names that this node doesn't know.
        let others = if address.ip().is_loopback() && config.tls.is_none() {
            OtherNames::None
        } else if config.refuses_public_names {
            OtherNames::Private
        } else {
            OtherNames::All
        };
        Self { hosts, others }
    }

    /// Returns the reason if the request is refused.
    pub(super) fn check(&self, request: &Request) -> Result<(), String> {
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
            return Err("this node refuses requests from the web pages of other sites".to_owned());
        }
        // An attacker can point the host name of their page to 127.0.0.1 (DNS rebinding). The browser then treats this node as
        // part of the attacker's site, so the check above passes. But the request still names the attacker's host.
        match authority.filter(|_| !matches!(self.others, OtherNames::All)) {
            Some(authority) => self.check_host(&host_of(authority).unwrap_or_default()),
            None => Ok(()),
        }
    }

    fn check_host(&self, host: &str) -> Result<(), String> {
        let is_own =
            || host.parse::<IpAddr>().is_ok() || self.hosts.iter().any(|own| own.eq_ignore_ascii_case(host));
        let advice = match self.others {
            OtherNames::None if !is_own() => "it listens on loopback; use localhost or an IP address",
            OtherNames::Private if !is_own() && !is_private(host) => {
                "a web site could have that name; use an IP address, a name without a dot, or one in .internal or .local"
            }
            OtherNames::None | OtherNames::Private | OtherNames::All => return Ok(()),
        };
        Err(format!("this node refuses the host name {host:?}, because {advice}"))
    }
}

fn is_private(host: &str) -> bool {
    match host.trim_suffix('.').rsplit_once('.') {
        // Compose has names such as `palisade.shop_default`. No public domain has an underscore.
        Some((_, domain)) if domain.contains('_') => true,
        Some((_, domain)) => PRIVATE_DOMAINS.iter().any(|private| private.eq_ignore_ascii_case(domain)),
        None => !host.is_empty(),
    }
}

fn host_of(authority: &str) -> Option<String> {
    Some(authority.parse::<Authority>().ok()?.host().trim_matches(['[', ']']).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_published_test_cluster_refuses_only_names_that_a_web_site_can_have() {
        let origins = Origins { hosts: Vec::new(), others: OtherNames::Private };
        for host in [
            "palisade",
            "palisade.",
            "palisade.shop_default",
            "host.docker.internal",
            "a.b.svc.cluster.LOCAL",
            "192.0.2.1",
        ] {
            assert_eq!(origins.check_host(host), Ok(()));
        }
        for host in ["evil.example", "local.a_b.example", "evil.example.", ""] {
            assert!(origins.check_host(host).is_err(), "{host}");
        }
    }
}
