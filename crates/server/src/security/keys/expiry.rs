//! Finds out when a certificate that the admin has provided expires. Those from the cluster key never do.

use std::path::{Path, PathBuf};
use std::time::Duration;

use palisade_core::ids::WallTime;
use palisade_host::tls::der_certificates;
use palisade_proto::convert::common::wall_time;
use x509_cert::Certificate;
use x509_cert::der::Decode;

/// A certificate is reported for the last fifth of its life, but at most this long. Tools that renew certificates do so earlier.
const NOTICE_MAX: Duration = Duration::from_secs(14 * 86_400);

/// Times count from 1970.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Expiry {
    reported_from: Duration,
    at: Duration,
    file: PathBuf,
}

impl Expiry {
    /// Returns the expiry in a folder that is reported first. Each certificate of the chain is needed, but only one authority: the
    /// file can still have those that were replaced.
    pub(crate) fn of_folder(folder: &Path, chain: &str, authorities: &str) -> Option<Self> {
        let authority = Self::all(folder.join("ca.crt"), authorities).max();
        Self::all(folder.join("tls.crt"), chain).chain(authority).min()
    }

    fn all(file: PathBuf, pem: &str) -> impl Iterator<Item = Self> {
        der_certificates(pem).into_iter().filter_map(move |der| {
            let certificate = Certificate::from_der(&der).ok()?;
            let validity = certificate.tbs_certificate().validity();
            let (from, at) = (validity.not_before.to_unix_duration(), validity.not_after.to_unix_duration());
            let notice = (at.saturating_sub(from) / 5).min(NOTICE_MAX);
            Some(Self { reported_from: at - notice, at, file: file.clone() })
        })
    }

    /// Returns a sentence without its full stop, if it is time to report the expiry.
    pub(crate) fn problem(&self, now: WallTime) -> Option<String> {
        let (now, at) = (Duration::from_micros(now.0), wall_time(WallTime(self.at.as_secs() * 1_000_000)));
        let verb = if now < self.at { "expires" } else { "expired" };
        (now >= self.reported_from)
            .then(|| format!("a certificate in {} {verb} at {at}", self.file.display()))
    }
}
