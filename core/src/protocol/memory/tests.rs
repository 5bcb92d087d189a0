//! Drives [`MemoryProtocol`] by hand, in simulated time.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Wake;
use std::time::Duration;

use super::*;
use crate::base::error::{ErrorKind, LossReason};
use crate::base::token::Token;
use crate::protocol::{Answer, Granted, Inspection, NameFilter, Signal};

const TTL_MS: u64 = 10_000;

#[derive(Default)]
struct WakeCount(AtomicUsize);

impl Wake for WakeCount {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

struct TestClient {
    protocol: MemoryProtocol,
    wake_count: Arc<WakeCount>,
    now: Moment,
}

/// Returns stores whose wall clock is frozen.
fn stores() -> Arc<Stores> {
    Arc::new(Stores::new(|| Duration::from_hours(500_000)))
}

fn second(number: u64) -> Moment {
    Moment::from_nanos(number * 1_000_000_000)
}

fn claim() -> Arc<Claim> {
    Arc::new(Claim::new("x".into(), Token::generate().unwrap(), TTL_MS, "".into()))
}

impl TestClient {
    fn new(stores: &Arc<Stores>, id: &str) -> Self {
        let (options, wake_count) =
            (ClientOptions::new().prefix("app:"), Arc::<WakeCount>::default());
        let waker = Waker::from(wake_count.clone());
        let protocol = MemoryProtocol::new(stores.clone(), "name", &options, id.into(), waker);
        Self { protocol, wake_count, now: second(1) }
    }

    fn event(&mut self) -> Option<Event> {
        self.protocol.poll_event(self.now)
    }

    fn response(&mut self) -> Result<Response> {
        match self.event() {
            Some(Event::Response { id: 7, response, is_last: true }) => response,
            other => panic!("no response: {other:?}"),
        }
    }

    fn signal(&mut self) -> Signal {
        match self.event() {
            Some(Event::Signal(signal)) => signal,
            other => panic!("no signal: {other:?}"),
        }
    }

    fn submit(&mut self, request: Request) {
        self.protocol.submit(7, request, Moment::NEVER, self.now);
    }

    fn request(&mut self, request: Request) -> Result<Response> {
        self.submit(request);
        self.response()
    }

    fn attempt(&mut self, claim: &Arc<Claim>) -> Answer {
        match self.request(Request::Attempt { claim: claim.clone(), queue: true }) {
            Ok(Response::Attempt(answer)) => answer,
            other => panic!("{other:?}"),
        }
    }

    fn take(&mut self, claim: &Arc<Claim>) -> Granted {
        match self.attempt(claim) {
            Answer::Granted { grant, .. } => grant,
            other => panic!("not granted: {other:?}"),
        }
    }

    fn inspect(&mut self) -> Inspection {
        match self.request(Request::Inspect { name: "x".into() }) {
            Ok(Response::Inspection(seen)) => seen,
            other => panic!("{other:?}"),
        }
    }
}

fn two_clients() -> [TestClient; 2] {
    let stores = stores();
    ["a", "b"].map(|id| TestClient::new(&stores, id))
}

#[test]
fn a_release_wakes_the_waiters_client_and_names_the_lock_without_the_prefix() {
    let ([mut a, mut b], held, waiting) = (two_clients(), claim(), claim());
    let fence = a.take(&held).fence;
    assert!(matches!(b.attempt(&waiting), Answer::Queued { .. }));
    a.request(Request::Release { claim: held }).unwrap();

    assert_eq!([&a, &b].map(|client| client.wake_count.0.load(Ordering::Relaxed)), [0, 1]);
    let grant = Granted::alone(fence + 1);
    assert_eq!(b.signal(), Signal::Granted { name: "x".into(), token: waiting.token, grant });
    assert!(a.event().is_none() && b.event().is_none());
}

#[test]
fn a_forced_release_notifies_the_holder() {
    let ([mut a, mut b], held) = (two_clients(), claim());
    a.take(&held);
    b.request(Request::ForceRelease { name: "x".into() }).unwrap();
    assert_eq!(a.wake_count.0.load(Ordering::Relaxed), 1);
    assert_eq!(a.signal(), Signal::Ended { token: held.token, reason: LossReason::Refused });
}

#[test]
fn a_cancelled_attempt_is_withdrawn() {
    let [mut a, mut b] = two_clients();
    a.submit(Request::Attempt { claim: claim(), queue: true });
    assert_eq!(b.inspect().holders.len(), 1);
    a.protocol.cancel(7, a.now);
    assert!(matches!(a.response(), Ok(Response::Done)));
    assert_eq!(b.inspect().holders, []);
}

/// The waiter counts its lease from its last request, so the store must not count from earlier.
#[test]
fn a_grant_lasts_its_ttl_although_the_releaser_read_the_clock_before_the_waiter() {
    let ([mut a, mut b], held) = (two_clients(), claim());
    a.take(&held);
    b.now = second(5);
    let Answer::Queued { granted_until, .. } = b.attempt(&claim()) else { panic!("not queued") };
    a.request(Request::Release { claim: held }).unwrap();
    a.now = granted_until;
    assert!(matches!(a.attempt(&claim()), Answer::Queued { .. }), "[broken promise] two holders");
}

#[test]
fn a_store_ends_with_its_last_client_and_fences_still_grow() {
    let stores = stores();
    let [mut a, mut b, mut c] = ["a", "b", "c"].map(|id| TestClient::new(&stores, id));
    let fence = a.take(&claim()).fence;
    b.request(Request::Connect).unwrap();
    drop(a);
    assert_eq!(b.inspect().holders.len(), 1, "the lease lasts until its TTL is over");

    b.protocol.handle(Input::Shutdown { until: Moment::NEVER }, b.now);
    assert_eq!(b.request(Request::Names(NameFilter::all())).unwrap_err().kind(), ErrorKind::Closed);
    assert!(matches!(b.event(), Some(Event::Closed)) && b.event().is_none());
    assert!(c.take(&claim()).fence > fence, "[broken promise] the fence has not grown");
}

#[test]
fn nothing_is_kept_of_a_lock_that_is_free() {
    let ([mut a, mut b], held, waiting) = (two_clients(), claim(), claim());
    a.take(&held);
    b.attempt(&waiting);
    let mut names = |expected: &[&str]| {
        let names = b.request(Request::Names(NameFilter::all()));
        assert!(matches!(&names, Ok(Response::Names(names)) if names == expected), "{names:?}");
    };
    a.request(Request::Withdraw { claim: waiting }).unwrap();
    names(&["app:x"]);
    a.request(Request::Release { claim: held }).unwrap();
    names(&[]);
}
