//! `palisade access`: manages principals, their access tokens and their rights.

mod args;
mod destination;
mod show;

use std::time::Duration;

use anyhow::anyhow;
use palisade_client::{Client, Context, CredentialKind};
use palisade_core::ids::Principal;
use palisade_core::rights::Right;
use palisade_proto::v1;

pub(crate) use self::args::AccessArgs;
use self::args::{AccessCommand, RightsArgs, TypedRight};
use self::destination::Destination;
use crate::args::Globals;
use crate::cluster::endpoints::connect;
use crate::commands::context::endpoints;
use crate::exit::Exit;
use crate::exit::failure::Failure;
use crate::output::{Output, span};

/// The client and the global options, which all subcommands need.
struct Access<'a> {
    globals: &'a Globals,
    client: Client,
    output: Output,
}

pub(crate) async fn run(globals: &Globals, arguments: &AccessArgs) -> Result<Exit, Failure> {
    let access = Access { globals, client: connect(globals).await?, output: Output::new(globals) };
    let kind =
        |certificate| if certificate { CredentialKind::Certificate } else { CredentialKind::AccessToken };
    let Some(command) = &arguments.command else { return access.list().await };
    match command {
        AccessCommand::Add { principal, rights, certificate, save } => {
            access
                .add(principal, rights, kind(*certificate), Destination::prepare(save.as_deref(), principal)?)
                .await
        }
        AccessCommand::Renew { principal, overlap, certificate, save } => {
            access
                .renew(
                    principal,
                    kind(*certificate),
                    *overlap,
                    Destination::prepare(save.as_deref(), principal)?,
                )
                .await
        }
        AccessCommand::Allow(RightsArgs { principal, rights }) => {
            let rights: Vec<Right> = rights.iter().map(|right| right.meant.clone()).collect();
            warn_of_lists(&rights);
            access.client.allow(principal, &rights).await?;
            access.show_rights(principal).await
        }
        AccessCommand::Disallow(RightsArgs { principal, rights }) => access.disallow(principal, rights).await,
        AccessCommand::Limit { principal, sessions, locks, bytes } => {
            let limits = v1::Usage { sessions: *sessions, locks: *locks, bytes: *bytes };
            if limits != v1::Usage::default() {
                access.client.limit_principal(principal, limits).await?;
            }
            access.show_limits(principal).await
        }
        AccessCommand::Revoke { principal, end_sessions } => {
            let (principal, end_sessions) = (principal.to_string(), *end_sessions);
            access.revoke(v1::RevokePrincipalRequest { principal, end_sessions, remove: false }).await
        }
        AccessCommand::Remove { principal } => {
            let principal = principal.to_string();
            access.revoke(v1::RevokePrincipalRequest { principal, end_sessions: true, remove: true }).await
        }
        AccessCommand::Why { principal, verb, lock } => access.why(principal, *verb, lock.as_ref()).await,
    }
}

/// A comma can be part of a lock name, but whoever types one here usually means several locks.
fn warn_of_lists(rights: &[Right]) {
    for right in rights.iter().map(Right::to_string) {
        if let Some((verb, pattern)) = right.split_once(' ').filter(|(_, pattern)| pattern.contains(',')) {
            let separate: Vec<String> =
                pattern.split(',').map(|name| format!("'{verb} {}'", name.trim())).collect();
            say!(
                "palisade: warning: '{right}' is one permission for a name with a comma; for several, write: {}",
                separate.join(" ")
            );
        }
    }
}

impl Access<'_> {
    async fn add(
        &self,
        principal: &Principal,
        rights: &[Right],
        kind: CredentialKind,
        to: Destination,
    ) -> Result<Exit, Failure> {
        warn_of_lists(rights);
        let endpoints = endpoints::current(self.globals, &self.client).await?;
        let issued = self.client.add_principal(principal, rights, kind).await?;
        let rights: Vec<_> = rights.iter().map(Right::to_string).collect();
        self.deliver_context(to, endpoints, issued, &show::sentence(principal, &rights))
    }

    async fn renew(
        &self,
        principal: &Principal,
        kind: CredentialKind,
        overlap: Duration,
        to: Destination,
    ) -> Result<Exit, Failure> {
        let endpoints = endpoints::current(self.globals, &self.client).await?;
        let message = match overlap.is_zero() || self.find(principal).await?.revoked {
            true => format!("renewed {principal}; all earlier access tokens are invalid"),
            false => {
                format!("renewed {principal}; the previous access token stays valid for {}", span(overlap))
            }
        };
        let v1::RenewPrincipalResponse { access_token, authority, server_name } =
            self.client.renew_principal(principal, kind, overlap).await?;
        self.deliver_context(
            to,
            endpoints,
            v1::AddPrincipalResponse { access_token, authority, server_name },
            &message,
        )
    }

    /// Writes the context, and prints the message to stderr.
    fn deliver_context(
        &self,
        to: Destination,
        endpoints: Vec<String>,
        issued: v1::AddPrincipalResponse,
        message: &str,
    ) -> Result<Exit, Failure> {
        let non_empty = |text: String| (!text.is_empty()).then_some(text);
        let context = Context {
            endpoints,
            authority: non_empty(issued.authority),
            token: non_empty(issued.access_token),
            server_name: non_empty(issued.server_name),
            ..Context::default()
        };
        to.write(&context)?;
        if !self.globals.quiet {
            say!("{message}");
        }
        Ok(Exit::OK)
    }

    async fn disallow(&self, principal: &Principal, rights: &[TypedRight]) -> Result<Exit, Failure> {
        // Each right must literally match one that the principal has. For example, removing `acquire a/1` from a principal
        // with `acquire a/*` would change nothing, but the admin would believe that `a/1` is now forbidden.
        let current = self.find(principal).await?.rights;
        let held = |right: &TypedRight| {
            right.literal.clone().filter(|literal| current.contains(&literal.to_string()))
        };
        let rights: Vec<Right> =
            rights.iter().map(|right| held(right).unwrap_or_else(|| right.meant.clone())).collect();
        if let Some(missing) = rights.iter().find(|right| !current.contains(&right.to_string())) {
            let error = anyhow!(
                "there is no permission '{missing}' to remove; {}",
                show::sentence(principal, &current)
            );
            return Err(Failure::new(Exit::NOT_FOUND, error));
        }
        self.client.disallow(principal, &rights).await?;
        self.show_rights(principal).await
    }

    async fn revoke(&self, request: v1::RevokePrincipalRequest) -> Result<Exit, Failure> {
        let revoked = self.client.revoke_principal(request.clone()).await?;
        let (done, principal) = (if request.remove { "removed" } else { "revoked" }, request.principal);
        let to_text = |_| match request.end_sessions {
            true => format!("{done} {principal} and ended {} sessions", revoked.sessions),
            false => format!("{done} {principal}; its sessions expire after their TTL"),
        };
        self.output.print(to_text, &revoked)?;
        Ok(Exit::OK)
    }

    async fn find(&self, principal: &Principal) -> Result<v1::Principal, Failure> {
        if principal.is_built_in() {
            return Err(Failure::new(
                Exit::USAGE,
                anyhow!("{principal} is built in, has all permissions, and cannot be changed"),
            ));
        }
        let found =
            self.client.principals().await?.into_iter().find(|found| found.name == principal.as_str());
        found.ok_or_else(|| {
            Failure::new(Exit::NOT_FOUND, anyhow!("there is no principal {principal} that you may see"))
        })
    }
}
