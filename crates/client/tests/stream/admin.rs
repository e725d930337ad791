//! Tests requests that need no session: those of admins, and checks of sequencers.

use std::time::Duration;

use palisade_client::{CallError, CheckResult};
use palisade_core::ids::Slot;
use palisade_core::token::Token;
use palisade_proto::v1;
use palisade_proto::v1::request::Op;
use palisade_proto::v1::response::Result as ResponseBody;

use crate::fake::{Setup, check_request, finished, orders};

fn token() -> Token {
    Token::new(40).expect("a valid token")
}

/// The client sends the same request three times: first normally, then after `OUTCOME_UNKNOWN`, and then on a new stream.
#[tokio::test]
async fn a_break_is_repeated_and_returns_the_holder() {
    let mut setup = Setup::start().await;
    let client = setup.client.clone();
    let breaking = tokio::spawn(async move {
        client.break_lock(&orders(), Slot(0), token(), Some(Duration::from_secs(3))).await
    });
    let first = setup.stream.next_request().await;
    // 0 means that the request belongs to no session.
    assert_eq!(first.session, 0);
    assert!(
        matches!(&first.op, Some(Op::BreakLock(sent)) if (sent.token, sent.lock_delay_ms) == (40, Some(3_000)))
    );
    setup.stream.refuse(&first, "OUTCOME_UNKNOWN").await;
    let second = setup.stream.next_request().await;
    assert_eq!(second.op, first.op);
    let mut stream = setup.stream.reconnect(&mut setup.node, Vec::new()).await;
    let third = stream.next_request().await;
    assert_eq!(third.op, first.op);
    let holders = vec![v1::Holder { client: "worker-a".to_owned(), ..v1::Holder::default() }];
    stream
        .respond(&third, ResponseBody::BreakLock(v1::BreakLockResponse { holders, lock_delay_ms: 3_000 }))
        .await;
    let broken = finished(breaking).await.expect("the lock is broken");
    assert_eq!(broken.holders[0].client, "worker-a");
}

#[tokio::test]
async fn a_refused_request_returns_the_error_name() {
    let mut setup = Setup::start().await;
    let client = setup.client.clone();
    let setting = tokio::spawn(async move { client.set_capacity(&orders(), 5).await });
    let request = setup.stream.next_request().await;
    setup.stream.refuse(&request, "NOT_IN_USE").await;
    let outcome = finished(setting).await;
    assert!(matches!(&outcome, Err(CallError::Refused { name, .. }) if name == "NOT_IN_USE"), "{outcome:?}");
}

#[tokio::test]
async fn end_session_leaves_the_default_lock_delay_to_the_cluster() {
    let mut setup = Setup::start().await;
    let client = setup.client.clone();
    let id = palisade_core::ids::SessionId(3);
    let ending = tokio::spawn(async move { client.end_session(id, None).await });
    let request = setup.stream.next_request().await;
    assert!(
        matches!(&request.op, Some(Op::EndSession(sent)) if (sent.session, sent.lock_delay_ms) == (3, None))
    );
    setup
        .stream
        .respond(&request, ResponseBody::EndSession(v1::EndSessionResponse { holding: 2, waiting: 1 }))
        .await;
    assert_eq!(finished(ending).await, Ok(v1::EndSessionResponse { holding: 2, waiting: 1 }));
}

#[tokio::test]
async fn a_check_sends_the_sequencer_and_the_expected_lock() {
    let mut setup = Setup::start().await;
    let client = setup.client.clone();
    let checking = tokio::spawn(async move { client.check_sequencer(check_request("the sequencer")).await });
    let request = setup.stream.next_request().await;
    let Some(Op::Check(sent)) = &request.op else { panic!("{request:?}") };
    assert_eq!((sent.items[0].lock.as_str(), sent.items[0].sequencer.as_str()), ("orders", "the sequencer"));
    let state = v1::check_result::State::Superseded.into();
    let result = v1::CheckResult { state, superseded_by: 52, ..v1::CheckResult::default() };
    setup.stream.respond(&request, ResponseBody::Check(v1::CheckResponse { results: vec![result] })).await;
    let result = finished(checking).await;
    assert!(matches!(result, Ok(CheckResult::Superseded { by }) if by.get() == 52), "{result:?}");
}

#[tokio::test]
async fn a_change_that_may_have_taken_effect_is_not_repeated() {
    for loses_stream in [false, true] {
        let mut setup = Setup::start().await;
        let client = setup.client.clone();
        let setting = tokio::spawn(async move { client.set_capacity(&orders(), 5).await });
        // This error says that the request had no effect.
        let first = setup.stream.next_request().await;
        setup.stream.refuse(&first, "NO_QUORUM").await;
        let second = setup.stream.next_request().await;
        if loses_stream {
            setup.stream = setup.stream.reconnect(&mut setup.node, Vec::new()).await;
        } else {
            setup.stream.refuse(&second, "OUTCOME_UNKNOWN").await;
        }
        let error = finished(setting).await.expect_err("the outcome is unknown");
        assert!(
            matches!(&error, CallError::Unavailable { last } if last.contains("may have taken effect")),
            "{error}"
        );
    }
}

#[tokio::test]
async fn closing_the_client_leaves_the_effect_of_a_sent_request_unknown() {
    let mut setup = Setup::start().await;
    let (client, closed) = (setup.client.clone(), setup.client.clone());
    let setting = tokio::spawn(async move { client.set_capacity(&orders(), 5).await });
    setup.stream.next_request().await;
    let closing = tokio::spawn(async move { closed.close().await });
    let close = setup.stream.next_request().await;
    setup.stream.respond(&close, ResponseBody::CloseSession(v1::CloseSessionResponse {})).await;
    finished(closing).await;
    let error = finished(setting).await.expect_err("there is no response");
    assert_eq!(error.effect(), palisade_client::Effect::Unknown, "{error}");
}
