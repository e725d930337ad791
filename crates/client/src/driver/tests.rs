//! Tests orders of events that a test with a fake node can't bring about.

use palisade_core::ids::SessionId;

use super::request_queue::Op;
use super::*;
use crate::ClientConfig;

#[tokio::test]
async fn request_does_not_overtake_an_earlier_drop() {
    let settings = Arc::new(Settings::try_from(ClientConfig::new(["127.0.0.1:1"])).unwrap());
    let (host, dropped) = (Host::system(), Arc::new(DropQueue::default()));
    let mut driver = Driver::new(settings.clone(), host.clone(), dropped.clone());
    let (lease, now) = (settings.lease(Duration::from_secs(100)), host.clock.now());
    let shared = Arc::new(SessionShared::new(SessionId(7), host.clock, lease.initial_deadline(now)));
    driver.sessions.insert(7, SessionRecord::new(shared, lease, "key".to_owned(), now));

    dropped.push(Dropped::Session(SessionId(7)));
    let (reply, _response) = oneshot::channel();
    let message = v1::request::Op::GetLock(v1::GetLockRequest::default());
    let command = Command::Call { session: None, message, room: None, reply };
    driver.handle_commands(&mut vec![TimedCommand { command, deadline: Instant::now() }]);

    driver.queue.set_window(64);
    assert!(matches!(driver.queue.next(), Some(Op::Close { session: 7 })));
    assert!(matches!(driver.queue.next(), Some(Op::Call(_))));
}
