//! `palisade conform`: tests whether the user's own HTTP or gRPC service rejects stale and forged tokens.
//!
//! It has its own scenarios, which it runs over the network. To get real sequencers, it acquires the lock of the
//! service again and again. It checks the responses and, with `--read`, the stored data. It can't inject failures inside
//! the service, such as a crash between check and commit. Only the test suite of `palisade_fence` does that.
//!
//! Read `scenarios.rs` first. The scenarios send their requests through `Subject`, which stands for the service under test.

mod advice;
mod check_then_write;
mod holders;
mod rejection;
mod report;
mod scenarios;
mod subject;
mod wire;

use clap::Args;
use http::{HeaderName, HeaderValue};
use palisade_client::Client;
use palisade_core::ids::LockName;
use palisade_host::Host;

use self::holders::{Forger, Holders};
use self::report::{Report, Verdict};
use self::scenarios::Scenario;
use self::subject::{ID, ScenarioError, Subject};
use self::wire::{Call, Protocol, Service, Url, header};
use crate::args::Globals;
use crate::cluster::client_config;
use crate::cluster::endpoints::check_reachable;
use crate::exit::Exit;
use crate::exit::failure::Failure;
use crate::output::Output;

/// `palisade conform`
#[derive(Debug, Args)]
#[command(after_long_help = "\
This command writes to the service and takes the lock away from its other users, so run it in a test environment. It doesn't \
support TLS, so connect to the service directly rather than through a TLS proxy. Each write sends --body, with {id} replaced \
by a new ID. With --read, the command also checks that the service stored the accepted writes in fencing token order and \
stored none of the rejected ones.

The last scenario hands the lock over between the service's check and its write. It is reported as unproven if no request could \
be caught there, which doesn't count as a failure.

HTTP/1.1: Specify each request as METHOD PATH. The sequencer is sent in the Palisade-Sequencer header.

gRPC: Specify each request as package.Service/Method. The sequencer is sent in the palisade-sequencer metadata. Write \
messages as JSON, using the field numbers from the .proto file as keys: {\"1\": \"{id}\", \"2\": 7, \"3\": {\"1\": true}}. \
Strings, booleans, lists and nested messages use the usual JSON syntax. An integer is encoded as an int, uint or enum, and a \
decimal number as a double. For other types, give the type explicitly: {\"sint\": -1}, {\"fixed32\": 7}, {\"fixed64\": 7}, \
{\"float\": 0.5}, {\"double\": 2}, or {\"hex\": \"00ff\"} for bytes. The response can be a single message or a stream. \
Claims and reads send an empty message.

Exit codes: 0 no scenario failed, 1 a scenario failed, 2 invalid arguments, 3 no response from the service or the cluster.")]
pub(crate) struct ConformArgs {
    /// Service URL: http://host:port with an optional path, or grpc://host:port
    #[arg(value_parser = checked_url)]
    url: String,
    /// Lock that protects the data
    #[arg(long, value_parser = LockName::new)]
    lock: LockName,
    /// Request that writes data: METHOD PATH, or package.Service/Method for gRPC
    #[arg(long, value_name = "REQUEST", value_parser = Call::parse, default_value = "POST /")]
    write: Call,
    /// Request that raises the high-water mark without writing data
    #[arg(long, value_name = "REQUEST", value_parser = Call::parse)]
    claim: Option<Call>,
    /// Request that returns all data in write order: PATH, or package.Service/Method for gRPC
    #[arg(long, value_name = "PATH", value_parser = Call::read)]
    read: Option<Call>,
    /// Data to write; {id} is replaced with a new ID each time [default: {id}, or {"1": "{id}"} for gRPC]
    #[arg(long)]
    body: Option<String>,
    /// HTTP header or gRPC metadata for every request; can be repeated
    #[arg(long = "header", value_name = "NAME: VALUE", value_parser = header)]
    headers: Vec<(HeaderName, HeaderValue)>,
    /// Unrelated lock whose holder the service must reject
    #[arg(long, value_name = "NAME", value_parser = LockName::new, default_value = "palisade/conform")]
    other_lock: LockName,
    /// Shell command that restarts the service and exits
    #[arg(long, value_name = "COMMAND")]
    restart: Option<String>,
    /// Skip the shared-holder scenario, for a service that lets shared holders write
    #[arg(long)]
    shared_writers: bool,
    /// Number of concurrent writers
    #[arg(long, value_parser = crate::args::values::count_in::<u16>(2..=1_000), default_value_t = 32)]
    racers: u16,
}

fn checked_url(text: &str) -> Result<String, String> {
    Url::parse(text).map(|_| text.to_owned())
}

pub(crate) async fn run(globals: &Globals, arguments: &ConformArgs) -> Result<Exit, Failure> {
    let (service, body) =
        parse(globals, arguments).map_err(|error| Failure::new(Exit::USAGE, anyhow::anyhow!(error)))?;
    service
        .check_listening()
        .await
        .map_err(|error| Failure::new(Exit::UNAVAILABLE, anyhow::anyhow!(error)))?;
    check_reachable(globals).await?;
    let host = Host::system();
    let forger = Forger::new(&host.entropy);
    let client = Client::new(client_config(globals, None)?)?;
    let holders = Holders::new(&client, arguments.lock.clone(), globals.timeout).await?;
    let mut subject = Subject {
        service,
        write: arguments.write.clone(),
        claim: arguments.claim.clone(),
        read: arguments.read.clone(),
        body,
        restart: arguments.restart.clone(),
        racers: usize::from(arguments.racers),
        shared_writers: arguments.shared_writers,
        other_lock: arguments.other_lock.clone(),
        holders,
        forger,
        sent: Vec::new(),
        writes: 0,
    };
    let verdicts = run_scenarios(&mut subject).await;
    drop(subject);
    // This releases the lock.
    client.close().await;
    let report = Report { url: arguments.url.clone(), lock: arguments.lock.to_string(), verdicts: verdicts? };
    Output::new(globals).report(
        "palisade.conform/1",
        |output| report.to_text(output),
        || report.to_json(),
    )?;
    Ok(if report.is_ok() { Exit::OK } else { Exit::NO })
}

/// Returns the service and the body of a write, after checking that the arguments match the protocol.
fn parse(globals: &Globals, arguments: &ConformArgs) -> Result<(Service, String), String> {
    let url = Url::parse(&arguments.url)?;
    let (default, format) = match url.protocol {
        Protocol::Http => (ID.to_owned(), "METHOD PATH (or just PATH for --read)"),
        Protocol::Grpc => (format!(r#"{{"1": "{ID}"}}"#), "package.Service/Method"),
    };
    let mut calls = [Some(&arguments.write), arguments.claim.as_ref(), arguments.read.as_ref()].into_iter();
    if !calls.all(|call| call.is_none_or(|call| call.protocol() == url.protocol)) {
        return Err(format!("for {}, --write, --claim and --read need the format {format}", arguments.url));
    }
    let body = arguments.body.clone().unwrap_or(default);
    if arguments.read.is_some() && !body.contains(ID) {
        return Err(format!("with --read, the body must contain {ID}, so that the write can be found"));
    }
    let service = Service { url, headers: arguments.headers.clone(), timeout: globals.timeout };
    service.check_body(&body.replace(ID, "a"))?;
    Ok((service, body))
}

async fn run_scenarios(subject: &mut Subject) -> Result<Vec<(Scenario, Verdict)>, Failure> {
    let mut verdicts = Vec::with_capacity(Scenario::ALL.len());
    for scenario in Scenario::ALL {
        let verdict = match scenario.skip_reason(subject) {
            Some(reason) => Verdict::Skipped(reason),
            None => match scenario.run(subject).await {
                Ok(()) => Verdict::Passed,
                Err(ScenarioError::Service { reason, advice }) => {
                    let advice = advice.unwrap_or(scenario.description().advice);
                    Verdict::Failed { reason, advice: setup_advice(&verdicts, advice).unwrap_or(advice) }
                }
                Err(ScenarioError::Unproven(reason)) => Verdict::Unproven(reason),
                Err(ScenarioError::Cluster(failure)) => return Err(failure),
            },
        };
        verdicts.push((scenario, verdict));
    }
    Ok(verdicts)
}

/// If the service rejects even the current holder, that cause also explains its unexpected statuses for other requests.
fn setup_advice(verdicts: &[(Scenario, Verdict)], own: &str) -> Option<&'static str> {
    let (Scenario::CurrentToken, Verdict::Failed { advice, .. }) = verdicts.first()? else { return None };
    [advice::OTHER_STATUS, advice::FORM_FIRST, advice::SHARED_CLAIM].contains(&own).then_some(advice)
}
