//! Lists principals, and issues their access tokens.
//!
//! An access token is a secret, so it never enters the log. The log entry only determines its generation. After the entry is
//! committed, the leader computes the token from the cluster key, and sends it in the response.

use palisade_core::access::Caller;
use palisade_core::command::{ChangeAccess, Command};
use palisade_core::ids::KeyId;
use palisade_core::reply::{self, Refusal, Reply};
use palisade_core::rights::Verb;
use palisade_host::tls::NODE_NAME;
use palisade_proto::convert::{self, BadArgument, access};
use palisade_proto::v1::{self, response};
use palisade_raft::Proposal;

use super::reads::millis;
use super::{Call, Coordinator};

/// A page of principals ends after about this many bytes.
const PAGE_BYTES: usize = 128 << 10;
/// The approximate size of a listed principal in bytes, without its rights.
const PRINCIPAL_BYTES: usize = 256;

impl Coordinator {
    /// Returns the caller's principal, its rights, and the verbs that they allow for `request.lock`. If `request.lock` is
    /// empty, it returns the verbs that are allowed for at least one lock.
    ///
    /// The response doesn't depend on whether the lock is in use, so it reveals nothing about other clients.
    pub(crate) fn me(&self, caller: &Caller, request: &v1::MeRequest) -> v1::MeResponse {
        let rights = self.state.rights_of(caller);
        let is_allowed = |verb: &Verb| match request.lock.as_str() {
            "" => rights.for_any(*verb, "").is_some(),
            lock => rights.for_lock(*verb, lock).is_some(),
        };
        v1::MeResponse {
            principal: caller.principal.to_string(),
            rights: rights.iter().map(ToString::to_string).collect(),
            may: Verb::ALL.into_iter().filter(is_allowed).map(|verb| verb.to_string()).collect(),
        }
    }
}

impl Call<'_> {
    pub(crate) fn add_principal(&self, request: &v1::AddPrincipalRequest) -> Option<Proposal> {
        self.issue(request.certificate, |key| access::add(request, key), response::Result::AddPrincipal)
    }

    pub(crate) fn renew_principal(&self, request: &v1::RenewPrincipalRequest) -> Option<Proposal> {
        let respond = |v1::AddPrincipalResponse { access_token, authority, server_name }| {
            response::Result::RenewPrincipal(v1::RenewPrincipalResponse {
                access_token,
                authority,
                server_name,
            })
        };
        self.issue(request.certificate, |key| access::renew(request, key), respond)
    }

    /// Proposes the command that adds or renews a principal, and responds with its new access token. With `has_certificate`,
    /// the principal authenticates with a client certificate, and the access token is empty.
    fn issue(
        &self,
        has_certificate: bool,
        command: impl FnOnce(Option<KeyId>) -> Result<ChangeAccess, BadArgument>,
        respond: fn(v1::AddPrincipalResponse) -> response::Result,
    ) -> Option<Proposal> {
        let (config, keyring) = (&self.coordinator.state.config, &self.coordinator.state.keyring);
        // Refuse this on an insecure node, where every caller is an admin. Anybody could otherwise create an access token that
        // still works after the cluster was secured.
        let Some(key) = keyring.key().filter(|_| !config.insecure) else {
            return self.fail(convert::refusal::refusal(&Refusal::BadArgument(reply::BadArgument::Insecure)));
        };
        // Keep this key until the response is sent. The key file can change meanwhile, and the access token must come from the
        // key whose ID is in the log entry.
        let key = (!has_certificate).then_some(key);
        let key_id = key.as_ref().and_then(|key| KeyId::new(key.key_ids().first()?).ok());
        let change = match command(key_id) {
            Ok(change) => change,
            Err(bad) => return self.fail(bad),
        };
        let principal = change.principal.clone();
        let authority = keyring.client_authority().unwrap_or_default();
        // With the admin's own certificates, the name is empty. Clients then expect the host of the endpoint in the certificate.
        let server_name = if config.tls.is_some() { "" } else { NODE_NAME }.to_owned();
        self.command(Ok(Command::ChangeAccess(change)), move |reply| {
            let Reply::Issued { generation } = reply else { return convert::session::reply(reply) };
            let access_token = key.map(|key| key.issue_token(&principal, *generation)).unwrap_or_default();
            Some(respond(v1::AddPrincipalResponse { access_token, authority, server_name }))
        })
    }

    pub(crate) fn list_principals(&self, request: &v1::ListPrincipalsRequest) -> Option<Proposal> {
        let (after, own, is_admin) = (request.after.clone(), self.principal(), self.rights().is_admin());
        self.read(move |coordinator, table| {
            let (now, last_seen) = (coordinator.state.host.clock.now(), coordinator.leader.last_seen.lock());
            let mut listed = table
                .accounts()
                .iter()
                .filter(|(name, _)| name.as_str() > after.as_str() && (is_admin || **name == own));
            let (mut principals, mut bytes) = (Vec::new(), 0);
            while bytes < PAGE_BYTES
                && let Some((name, account)) = listed.next()
            {
                let last_seen_ago_ms = last_seen.get(name).map(|seen| millis(now.since(*seen)));
                let principal = v1::Principal { last_seen_ago_ms, ..access::principal(table, name, account) };
                bytes += PRINCIPAL_BYTES + principal.rights.iter().map(String::len).sum::<usize>();
                principals.push(principal);
            }
            let more = listed.next().is_some();
            response::Result::ListPrincipals(v1::ListPrincipalsResponse { principals, more })
        })
    }
}
