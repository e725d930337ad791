//! Reports mistakes with keys and certificates that would otherwise show only at a restart, or only to applications.

use palisade_core::access::Account;
use palisade_core::table::LockTable;
use palisade_proto::v1::Problem;

use super::{Code, Member};

pub(super) fn invalid_certificate(member: &Member) -> Option<Problem> {
    let problem = &member.report.invalid_certificate;
    (!problem.is_empty()).then(|| {
        let fix = "Correct the files before you restart the node. It loads them automatically.";
        Code::InvalidCertificate.of_member(member, format!("{}: {problem}.", member.node.name), fix)
    })
}

pub(super) fn invalid_key(member: &Member) -> Option<Problem> {
    let problem = &member.report.invalid_key;
    (!problem.is_empty()).then(|| {
        let text = format!(
            "{} can't load its cluster key, and still uses the previous one: {problem}.",
            member.node.name
        );
        Code::InvalidKey.of_member(member, text, "Correct the file before you restart the node.")
    })
}

/// Reports principals whose access token comes from none of these keys, as after a restore with an outdated key file.
pub(crate) fn invalid_access_tokens(table: &LockTable, key_ids: &[String]) -> Option<Problem> {
    let is_locked_out = |account: &&Account| {
        let key = account.credential.as_ref().and_then(|credential| credential.key.as_ref());
        key.is_some_and(|key| !key_ids.iter().any(|id| id == key.as_str()))
    };
    let count = table.accounts().values().filter(is_locked_out).count();
    let who = if count == 1 { "1 principal is".to_owned() } else { format!("{count} principals are") };
    (count > 0).then(|| {
        Code::InvalidAccessTokens.of_cluster(
            format!("{who} locked out by an access token from a cluster key that the nodes don't have."),
            "Start the nodes with that key. Or find the principals with palisade key status FILE, and run: palisade access renew NAME",
        )
    })
}
