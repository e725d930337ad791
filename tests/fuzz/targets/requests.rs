//! Reads the JSON bodies and the queries of HTTP calls, converts them to commands, and applies these.
//!
//! An input is `OPERATION BODY` or `OPERATION?QUERY`. The `key` of a request is the ID of its session in `scenario.rs`.

use std::fmt::Debug;

use palisade_core::command::{CloseSession, Command, OpenSession, RecordReports, SetLimits};
use palisade_core::ids::{KeyHash, KeyId, Millis, Principal, SessionId};
use palisade_core::reports::Reports;
use palisade_core::table::LockTable;
use palisade_proto::convert::{
    BadArgument, access, admin, backup, floor, lock, rejections, sequencer, session, view, watch,
};
use palisade_proto::{json, v1};
use palisade_raft::codec::log::{COMMAND_BYTES_MAX, decode_command, encode_command};
use palisade_server::{backup_page, decoders};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::scenario::{self, EPOCH, NOW};
use super::{Accepted, backups};

/// Requests that don't become one command.
const OTHER_SEEDS: &str = r#"batch {"key":"5","ttl_ms":2000.0,"client":null,"release":[{"number":1,"token":8}],"acquire":[{"number":3,"lock":"a","mode":"shared"}]}
lock {"key":"5","lock":"\u00e9","wait_ms":1e3,"lock_delay_ms":0,"capacity":2}
poll {"key":"5","after":8,"wait_ms":1,"remaining_ms":2}
check {"items":[{"sequencer":"a.b.c"},{"lock":"a","mode":"exclusive","token":8,"session":5,"number":1}]}
get_sequencer {"key":"5","number":1,"lock":"a"}
watch {"prefix":"a","after":{"incarnation":"696e6361726e6174696f6e2d31362d62","index":8}}
watch_floors?lock=a
list_locks?prefix=a%2F&limit=5&after=b&busiest=false
list_sessions?client=one&limit=1&after=5
list_incidents?prefix=a&since_us=1&limit=2&before=3
list_rejections?prefix=a&limit=2
get_history?lock=a&limit=2&before=3
backup {"cursor":"{\"Items\":{\"Checkpoint\":[\"c\",0]}}"}"#;

pub(super) fn run(input: &[u8]) -> Accepted {
    let Some(command) = read(input)? else { return Some(()) };
    let envelope = scenario::envelope(command);
    let encoded = encode_command(&envelope);
    // The log refuses larger commands.
    if encoded.len() <= COMMAND_BYTES_MAX {
        assert_eq!(decode_command(&encoded).as_ref(), Ok(&envelope));
        let mut table = scenario::busy_table().clone();
        scenario::apply(&mut table, &envelope);
        backups::check_backup_of(&table);
    }
    Some(())
}

/// Returns `None` if the request is refused, and `Some(None)` if it is valid and has no command.
pub(super) fn read(input: &[u8]) -> Option<Option<Command>> {
    let (operation, request) = input.split_at(input.iter().position(|byte| b" ?".contains(byte))?);
    let (operation, request) = (str::from_utf8(operation).ok()?, Request(request));
    let command = holder_command(operation, request).or_else(|| admin_command(operation, request));
    command.map(Some).or_else(|| check_other(operation, request).map(|()| None))
}

fn holder_command(operation: &str, request: Request) -> Option<Command> {
    let id = |key: &str| SessionId(key.parse().unwrap_or(5));
    match operation {
        "open_session" => request.convert(|m: &v1::OpenSessionRequest| {
            let (ttl, client) = session::open_session(m)?;
            let key = KeyHash([id(&m.key).0 as u8; 32]);
            Ok(Command::OpenSession(OpenSession { key, principal: scenario::app(), client, ttl }))
        }),
        "close_session" => request.convert(|m: &v1::CloseSessionRequest| {
            Ok(Command::CloseSession(CloseSession { session: id(&m.key), if_unused: m.if_unused }))
        }),
        "acquire" => request
            .convert(|m: &v1::AcquireRequest| lock::acquire(id(&m.key), m, Millis(15)).map(Command::Acquire)),
        "release" => {
            request.convert(|m: &v1::ReleaseRequest| lock::release(id(&m.key), m).map(Command::Release))
        }
        "cancel" => request.convert(|m: &v1::CancelRequest| lock::cancel(id(&m.key), m).map(Command::Cancel)),
        "set_metadata" => request
            .convert(|m: &v1::SetMetadataRequest| lock::set_metadata(id(&m.key), m))
            .map(Command::SetMetadata),
        "set_checkpoint" => request
            .convert(|m: &v1::SetCheckpointRequest| lock::set_checkpoint(id(&m.key), m))
            .map(Command::SetCheckpoint),
        "report_progress" => request
            .convert(|m: &v1::ReportProgressRequest| lock::report_progress(id(&m.key), m))
            .map(Command::ReportProgress),
        _ => None,
    }
}

fn admin_command(operation: &str, request: Request) -> Option<Command> {
    let (by, key) = (Principal::root, || KeyId::new("7f3a91c2").ok());
    match operation {
        "break_lock" => request.convert(|m| admin::break_lock(by(), m)).map(Command::BreakLock),
        "end_session" => request.convert(|m| admin::end_session(by(), m)).map(Command::EndSession),
        "confirm_floor" => request.convert(|m| admin::confirm_floor(by(), m)).map(Command::ConfirmFloor),
        "set_capacity" => request.convert(admin::set_capacity).map(Command::SetCapacity),
        "set_delay_rule" => request.convert(admin::set_delay_rule).map(Command::SetDelayRule),
        "set_settings" => request.convert(|m: &v1::SetSettingsRequest| {
            let settings = admin::Settings::of(&LockTable::new()).with(&m.settings.unwrap_or_default());
            Ok(Command::SetLimits(SetLimits { limits: settings.limits, history: settings.history }))
        }),
        "restore" => request.convert(|m| backup::restore(by(), m, NOW)),
        "add_principal" => request
            .convert(|m: &v1::AddPrincipalRequest| access::add(m, key().filter(|_| !m.certificate)))
            .map(Command::ChangeAccess),
        "renew_principal" => request
            .convert(|m: &v1::RenewPrincipalRequest| access::renew(m, key().filter(|_| !m.certificate)))
            .map(Command::ChangeAccess),
        "change_principal" => request.convert(access::change),
        "revoke_principal" => request.convert(access::revoke),
        "end_sessions" => request.convert(access::end_sessions),
        "report_rejections" => record(request.convert(|m| rejections::report_from(m, NOW))?),
        _ => None,
    }
}

/// Returns the command with which the leader stores a report.
fn record(report: rejections::Report) -> Option<Command> {
    let mut reports = Reports::default();
    for (holder, refused) in report.rejections.stale {
        reports.add_rejected((holder, report.resource.clone()), refused, NOW);
    }
    for (writer, writes) in report.rejections.accepted {
        reports.add_accepted((writer, report.resource.clone()), writes);
    }
    let changes = reports.changes_since(&Reports::default())?;
    Some(Command::RecordReports(RecordReports { epoch: EPOCH, changes }))
}

fn check_other(operation: &str, request: Request) -> Accepted {
    match operation {
        "batch" => request.parse::<v1::BatchRequest>().map(drop),
        "observe_holders" => request.parse::<v1::ObserveHoldersRequest>().map(drop),
        "lock" => request.parse::<v1::LockRequest>().map(drop),
        "poll" => request.parse::<v1::PollRequest>().map(drop),
        "check" => request.convert(|m: &v1::CheckRequest| sequencer::claims(&m.items, 16)).map(drop),
        "get_sequencer" => request.convert(|m| lock::get_sequencer(SessionId(5), m)).map(drop),
        "watch" => request.convert(watch::watch).map(drop),
        "watch_floors" => request.convert(floor::watch_floors).map(drop),
        "list_locks" => request.convert(view::list_locks).map(drop),
        "list_sessions" => request.convert(view::list_sessions).map(drop),
        "list_incidents" => request.convert(watch::list_incidents).map(drop),
        "list_rejections" => request.convert(rejections::list_rejections).map(drop),
        "get_history" => request.convert(watch::get_history).map(drop),
        "backup" => {
            request.convert(|m: &v1::BackupRequest| backup_page(scenario::late_table(), &m.cursor)).map(drop)
        }
        _ => None,
    }
}

/// An input without its operation.
#[derive(Clone, Copy)]
struct Request<'a>(&'a [u8]);

impl Request<'_> {
    fn parse<M: Debug + PartialEq + Serialize + DeserializeOwned>(self) -> Option<M> {
        let parsed = match self.0.split_first()? {
            (b'?', query) => decoders::query(str::from_utf8(query).ok()?),
            (_, body) => decoders::json(body),
        };
        let message: M = parsed.map_err(|error| check_error(&error)).ok()?;
        // The byte order mark selects the tolerant parser, which must agree with the strict one.
        for start in ["", "\u{feff}"] {
            let text = format!("{start}{}", serde_json::to_string(&message).unwrap());
            assert_eq!(decoders::json(text.as_bytes()).as_ref(), Ok(&message), "{text}");
        }
        Some(message)
    }

    fn convert<M, T>(self, convert: impl FnOnce(&M) -> Result<T, BadArgument>) -> Option<T>
    where
        M: Debug + PartialEq + Serialize + DeserializeOwned,
    {
        convert(&self.parse()?).map_err(|why| check_error(&why.into())).ok()
    }
}

/// Clients repeat a request after most other statuses.
fn check_error(error: &v1::Error) {
    let problem = json::problem(error);
    assert!(problem["status"] == 400 && !error.message.is_empty(), "{problem}");
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let texts = scenario::request_texts().map(|(_, text)| text).chain(OTHER_SEEDS.lines());
    texts.map(Vec::from).collect()
}
