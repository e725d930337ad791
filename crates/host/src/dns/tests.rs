//! Tests the resolver with a name service whose answers each test gives by hand.

use tokio::time::sleep;

use super::*;

const NAME: &str = "node.test:1";
const SECOND: Duration = Duration::from_secs(1);

/// The lookups that wait for an answer.
#[derive(Clone, Default)]
struct Questions(Arc<Mutex<Vec<OnAnswer>>>);

impl NameService for Questions {
    fn look_up(&self, _: &str, on_answer: OnAnswer) {
        self.0.lock().unwrap().push(on_answer);
    }
}

impl Questions {
    fn answer(&self, addresses: &[&str]) {
        let mut open = self.0.lock().unwrap();
        assert_eq!(open.len(), 1, "one lookup runs at a time");
        open.remove(0)(Ok(addresses.iter().map(|address| address.parse().unwrap()).collect()));
    }
}

/// Fails each connection with its address as the message. Port 0 stays silent.
struct Echo;

impl Net for Echo {
    fn listen<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(std::future::pending())
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedIo>> {
        if address.ends_with(":0") {
            return Box::pin(std::future::pending());
        }
        Box::pin(async move { Err(io::Error::other(address)) })
    }
}

fn network() -> (SharedNet, Questions) {
    let questions = Questions::default();
    (Arc::new(Resolver::new(Arc::new(Echo), questions.clone())), questions)
}

fn network_that_knows(addresses: &[&str]) -> (SharedNet, Questions) {
    let (net, questions) = network();
    prefetch(&net, NAME, SECOND);
    questions.answer(addresses);
    (net, questions)
}

/// Returns the address that a connection goes to within 2 s.
async fn target(net: &SharedNet) -> Option<String> {
    Some(timeout(SECOND * 2, net.connect(NAME)).await.ok()?.err()?.to_string())
}

async fn freshness(net: &SharedNet, needed: Freshness) -> Option<Freshness> {
    Some(timeout(SECOND, resolve(net, NAME, needed)).await.ok()?.ok()?.freshness)
}

#[tokio::test(start_paused = true)]
async fn a_late_answer_serves_the_next_attempt() {
    let (net, questions) = network();
    assert_eq!(target(&net).await, None);
    assert_eq!(target(&net).await, None);
    assert_eq!(explain(&net, NAME, "timeout"), "the DNS lookup of node.test is getting no answer");
    questions.answer(&["10.0.0.1:1"]);
    assert_eq!(target(&net).await.unwrap(), "10.0.0.1:1");
    assert_eq!(explain(&net, NAME, "timeout"), "timeout, and the DNS lookup of node.test took 4 s");
}

#[tokio::test(start_paused = true)]
async fn only_an_answer_after_a_refusal_confirms_the_next_connection() {
    let (net, questions) = network_that_knows(&["10.0.0.1:1"]);
    for _ in 0..2 {
        assert_eq!(freshness(&net, Freshness::Remembered).await, Some(Freshness::Recent));
        note_refusal(&net, NAME);
    }
    questions.answer(&["10.0.0.1:1"]);
    note_refusal(&net, NAME);
    sleep(SECOND * 10).await;
    assert_eq!(freshness(&net, Freshness::Remembered).await, Some(Freshness::Current));
    questions.answer(&["10.0.0.1:1"]);
    assert_eq!(freshness(&net, Freshness::Remembered).await, Some(Freshness::Recent));
}

#[tokio::test(start_paused = true)]
async fn a_prompt_answer_replaces_the_known_address_at_once() {
    let (net, questions) = network_that_knows(&["10.0.0.1:1"]);
    let connecting = tokio::spawn(async move { target(&net).await });
    sleep(SECOND / 20).await;
    questions.answer(&["10.0.0.2:1"]);
    assert_eq!(connecting.await.unwrap().unwrap(), "10.0.0.2:1");
}

#[tokio::test(start_paused = true)]
async fn an_unconfirmed_address_is_kept_but_not_called_current() {
    let (net, questions) = network_that_knows(&["10.0.0.1:1"]);
    assert_eq!(freshness(&net, Freshness::Remembered).await, Some(Freshness::Recent));
    questions.answer(&[]);
    assert_eq!(freshness(&net, Freshness::Recent).await, None);
    sleep(SECOND * 86_400).await;
    assert_eq!(target(&net).await.unwrap(), "10.0.0.1:1");
}

#[tokio::test(start_paused = true)]
async fn a_silent_address_is_skipped() {
    let (net, _) = network_that_knows(&["10.0.0.1:0", "10.0.0.2:1"]);
    assert_eq!(target(&net).await.unwrap(), "10.0.0.2:1");
}
