//! Tests the spare connection. The server works off a burst on the shared one only when told to.

use super::*;
use crate::base::expiry::Expiry;
use crate::protocol::redis::watermark::WatermarkScope;
use crate::protocol::{Change, ExpiryRequest, Fixed, Limit};

const RENEWAL: RequestId = 10_000;

fn claim(number: u64) -> Claim {
    Claim::new(number.to_string().into(), Token::from_bits(number.into()), 10_000, "".into())
}

impl TestDriver {
    /// Connects, and sends this many attempts that the server leaves unread, and then a renewal.
    fn with_burst(attempts: u64, locks_each: u64) -> Self {
        let mut driver = Self::new("redis://h:1");
        driver.connect();
        // A set is one call only if all locks are known to be on one server.
        let server = driver.client.servers.all.get_mut(&ServerId::ONLY).unwrap();
        server.commands.watermark = WatermarkScope::Server;
        // A sweep would add a request to the burst.
        server.commands.may_evict = false;
        driver.add_burst(100..100 + attempts, locks_each);
        driver.renew(RENEWAL);
        driver
    }

    fn add_burst(&mut self, ids: std::ops::Range<RequestId>, locks_each: u64) {
        self.stalled = Some(self.open[0]);
        for id in ids {
            let further_claims =
                (1..locks_each).map(|at| Arc::new(claim(id * 1000 + at))).collect();
            let claim = Claim {
                further_claims: (locks_each > 1).then(|| Arc::new(further_claims)),
                ..claim(id)
            };
            self.submit(id, Request::Attempt { claim: claim.into(), queue: false });
        }
    }

    fn submit(&mut self, id: RequestId, request: Request) {
        self.client.submit(id, request, self.now + Duration::from_secs(3), self.now);
        self.settle();
    }

    fn renew(&mut self, id: RequestId) {
        self.submit(id, Request::Extend { claims: vec![claim(1).into()] });
    }

    /// Advances until the client dials its spare, and leaves that connection unanswered.
    fn dial_spare(&mut self) -> ConnectionId {
        self.now = self.now + Duration::from_millis(100);
        self.client.handle(Input::Timeout, self.now);
        let event = self.client.poll_event(self.now);
        let Some(Event::Connect(spare, _)) = event else { panic!("{event:?}") };
        self.open.push(spare);
        spare
    }

    fn work_off_burst(&mut self) {
        let (shared, unread) = (self.stalled.take().unwrap(), std::mem::take(&mut self.unread));
        self.serve(shared, &unread);
        self.settle();
    }

    fn hang_up(&mut self, connection: ConnectionId) {
        self.open.retain(|open| *open != connection);
        let failure = Failure::Broken("it hung up".to_owned());
        self.client.handle(Input::Broken(connection, failure), self.now);
        self.settle();
    }

    /// Counts the responses to a renewal that have come from the server.
    fn replies_to(&self, renewal: RequestId) -> usize {
        let is_reply = |event: &&Event| match event {
            Event::Response { id, response, .. } if *id == renewal => {
                assert!(format!("{response:?}").contains("runs no scripts"), "{response:?}");
                true
            }
            _ => false,
        };
        self.events.iter().filter(is_reply).count()
    }
}

#[test]
fn a_renewal_passes_a_burst_on_a_spare_that_closes_when_idle() {
    for (attempts, locks_each) in [(65, 1), (4, 20)] {
        let mut driver = TestDriver::with_burst(attempts, locks_each);
        driver.advance_ms(100);
        assert_eq!((driver.replies_to(RENEWAL), driver.open.len()), (1, 2));
        driver.renew(RENEWAL + 1);
        assert_eq!(driver.replies_to(RENEWAL + 1), 1, "the next renewal does not wait");
        driver.work_off_burst();
        driver.advance(29);
        assert_eq!((driver.replies_to(RENEWAL), driver.open.len()), (1, 2));
        driver.advance(2);
        assert_eq!(driver.open.len(), 1);
        // By then, the checks of an idle server have ended, too.
        driver.advance(60);
        assert_eq!((driver.open.len(), driver.client.poll_timeout()), (1, Moment::NEVER));
    }
}

#[test]
fn a_prompt_server_or_a_small_burst_gets_no_spare() {
    for (attempts, time_ms) in [(1000, 99), (64, 800)] {
        let mut driver = TestDriver::with_burst(attempts, 1);
        driver.advance_ms(time_ms);
        driver.work_off_burst();
        driver.advance(1);
        assert_eq!((driver.replies_to(RENEWAL), driver.open.len()), (1, 1));
    }
}

#[test]
fn a_renewal_stays_in_the_burst_if_the_server_is_full() {
    let mut driver = TestDriver::with_burst(100, 1);
    driver.max_clients = 1;
    let before = driver.round_trips;
    for id in 1..8 {
        driver.advance_ms(100);
        driver.renew(RENEWAL + id);
    }
    assert_eq!(driver.round_trips - before, 1, "the next login waits");
    driver.work_off_burst();
    assert_eq!((driver.replies_to(RENEWAL), driver.signals()), (1, vec![]));
}

#[test]
fn a_renewal_returns_to_the_shared_connection_if_the_spare_breaks() {
    let mut driver = TestDriver::with_burst(100, 1);
    driver.advance_ms(100);
    let renewal = Request::Extend { claims: vec![claim(1).into()] };
    driver.client.submit(RENEWAL + 1, renewal, driver.now + Duration::from_secs(3), driver.now);
    driver.hang_up(driver.open[1]);
    assert_eq!(driver.replies_to(RENEWAL + 1), 0);
    driver.work_off_burst();
    assert_eq!((driver.replies_to(RENEWAL + 1), driver.signals()), (1, vec![]));
}

#[test]
fn a_spare_ends_with_its_shared_connection() {
    let mut driver = TestDriver::with_burst(100, 1);
    driver.advance_ms(100);
    assert_eq!(driver.open.len(), 2);
    driver.hang_up(driver.open[0]);
    assert_eq!(driver.open, []);
}

#[test]
fn a_spare_that_is_still_opening_ends_with_its_shared_connection() {
    let mut driver = TestDriver::with_burst(100, 1);
    driver.dial_spare();
    // A request that is left would reconnect, which closes the spare as well.
    driver.work_off_burst();
    driver.hang_up(driver.open[0]);
    assert_eq!(driver.open, []);
    assert!(!driver.client.servers.has_warned_of_spare);
}

#[test]
fn closing_does_not_count_as_a_failure_of_a_spare_that_is_still_opening() {
    let mut driver = TestDriver::with_burst(100, 1);
    driver.dial_spare();
    driver.client.handle(Input::Shutdown { until: driver.now }, driver.now);
    driver.settle();
    assert_eq!(driver.open, []);
    assert!(!driver.client.servers.has_warned_of_spare);
}

#[test]
fn a_server_that_has_refused_the_spare_allows_none_until_one_opens() {
    let refusals = ["-ERR max number of clients reached\r\n", "-WRONGPASS invalid password\r\n"];
    for refusal in refusals {
        let mut driver = TestDriver::with_burst(100, 1);
        let connection = driver.dial_spare();
        assert!(driver.client.allows_spare(ServerId::ONLY));
        driver.client.handle(Input::Connected { connection, endpoints: None }, driver.now);
        driver.client.handle(Input::Received(connection, refusal.as_bytes()), driver.now);
        driver.settle();
        assert!(!driver.client.allows_spare(ServerId::ONLY), "{refusal}");
        assert!(driver.client.servers.has_warned_of_spare, "{refusal}");

        driver.work_off_burst();
        driver.advance(2);
        assert!(!driver.client.allows_spare(ServerId::ONLY), "{refusal}");
        driver.add_burst(1000..1100, 1);
        driver.renew(RENEWAL + 1);
        driver.advance_ms(100);
        assert_eq!(driver.replies_to(RENEWAL + 1), 1, "{refusal}");
        assert!(driver.client.allows_spare(ServerId::ONLY), "{refusal}");
    }
}

#[test]
fn a_spare_that_reaches_another_server_has_the_client_reconnect() {
    let mut driver = TestDriver::with_burst(100, 1);
    let shared = driver.open[0];
    driver.subscribers = 0;
    driver.advance_ms(100);
    assert!(driver.signals().contains(&Signal::Reconnected));
    assert!(driver.open.len() == 1 && driver.open[0] != shared, "{:?}", driver.open);
}

#[test]
fn an_open_spare_is_used_only_once_the_burst_is_late() {
    let mut driver = TestDriver::with_burst(100, 1);
    driver.advance_ms(100);
    driver.work_off_burst();
    driver.add_burst(1000..1100, 1);
    driver.renew(RENEWAL + 1);
    driver.advance_ms(99);
    assert_eq!((driver.replies_to(RENEWAL + 1), driver.open.len()), (0, 2));
    driver.advance_ms(1);
    assert_eq!(driver.replies_to(RENEWAL + 1), 1);
}

const CHOSEN: &[u8] = b"chosen";
const REPLACE: Change = Change::Replace { ms: 5000, number: 1 };

fn expire(value: &[u8], change: Change, limit: Limit) -> Request {
    Request::Expire(ExpiryRequest { name: "1".into(), value: value.into(), change, limit }.into())
}

#[test]
fn a_drop_ins_request_passes_a_burst_only_if_it_keeps_the_lock() {
    let (token, read) = (claim(1).token, Limit::Read { age_ms: 0 });
    let own = token.as_bytes();
    let cases = [
        (expire(own, REPLACE, Limit::None), 1),
        (expire(own, Change::Add { ms: 5000, number: 1 }, Limit::None), 1),
        (expire(own, Change::Add { ms: -5000, number: 1 }, Limit::None), 0),
        (expire(CHOSEN, Change::Check, Limit::None), 1),
        (expire(CHOSEN, REPLACE, read), 1),
        (expire(CHOSEN, REPLACE, Limit::Fence(7)), 1),
        (expire(CHOSEN, Change::Release, read), 0),
        (Request::InspectOwn { name: "1".into() }, 1),
        (Request::Inspect { name: "1".into() }, 0),
    ];
    for (request, expected) in cases {
        // The request is sent before the spare is open, or after.
        let replies = [0, 100].map(|time_ms| {
            let mut driver = TestDriver::with_burst(100, 1);
            driver.advance_ms(time_ms);
            driver.submit(RENEWAL + 1, request.clone());
            driver.advance_ms(500);
            driver.replies_to(RENEWAL + 1)
        });
        assert_eq!(replies, [expected; 2], "{request:?}");
    }
}

#[test]
fn a_drop_ins_request_does_not_pass_its_holders_earlier_calls() {
    let token = claim(1).token;
    let acquire = |value: &[u8]| {
        let fixed = Some(Fixed::new(value.into(), Expiry::Never).into());
        Request::Attempt { claim: Claim { fixed, ..claim(1) }.into(), queue: false }
    };
    let cases = [
        (acquire(b"another"), CHOSEN, 1),
        (acquire(CHOSEN), CHOSEN, 0),
        (expire(CHOSEN, Change::Release, Limit::Fence(7)), CHOSEN, 0),
        (Request::Release { claim: claim(1).into() }, token.as_bytes(), 0),
    ];
    for (earlier, value, replies) in cases {
        let mut driver = TestDriver::with_burst(100, 1);
        driver.submit(RENEWAL + 1, earlier.clone());
        driver.submit(RENEWAL + 2, expire(value, Change::Check, Limit::None));
        driver.advance_ms(500);
        assert_eq!(driver.replies_to(RENEWAL + 2), replies, "{earlier:?}");
    }
}

#[test]
fn a_removal_of_the_expiry_is_not_repeated() {
    let removal = Change::Set { expiry: Expiry::Never, number: 1 };
    // The request is sent before the spare is open, or after.
    let replies = [0, 100].map(|time_ms| {
        let mut driver = TestDriver::with_burst(100, 1);
        driver.advance_ms(time_ms);
        driver.submit(RENEWAL + 1, expire(CHOSEN, removal, Limit::Fence(7)));
        driver.advance_ms(500);
        driver.replies_to(RENEWAL + 1)
    });
    assert_eq!(replies, [0, 1]);
}
