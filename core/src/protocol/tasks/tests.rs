//! Tests the executor in simulated time, without sockets.

use std::time::Duration;

use super::*;
use crate::base::expiry::ExpirySupport;
use crate::base::ids::ConnectionId;
use crate::base::token::Token;
use crate::protocol::NameFilter;
use crate::protocol::withdrawal::Withdrawal;
use crate::protocol::{Address, Claim, Dial, Failure, Scope, Signal};

type Script = fn(Arc<Scripted>, Request) -> Boxed<'static, ()>;

/// Serves each request but `Drain` by a script.
#[derive(Debug)]
struct Scripted {
    call: Script,
    close: fn() -> Boxed<'static, ()>,
    in_flight: InFlight,
}

impl Service for Scripted {
    fn capabilities(&self) -> Capabilities {
        Capabilities {
            name: "scripted",
            lingers: false,
            expiries: ExpirySupport::Lease,
            inspects_in_bulk: false,
            expires_leases: true,
            max_set_size: 1,
            check_options: |_| Ok(()),
        }
    }

    fn call(self: Arc<Self>, request: Request, _: Moment) -> Boxed<'static, Result<Response>> {
        Box::pin(async move {
            match request {
                Request::Drain => self.in_flight.drained().await,
                request => (self.call)(self, request).await,
            }
            Ok(Response::Names(Vec::new()))
        })
    }

    fn close(self: Arc<Self>) -> Boxed<'static, ()> {
        (self.close)()
    }
}

/// Drives a protocol. Each method returns the events and bytes that follow, as text.
struct TestDriver {
    tasks: Tasks<Scripted>,
    now: Moment,
}

impl TestDriver {
    fn new(call: Script) -> Self {
        Self::with_close(call, || Box::pin(async { note("closing") }))
    }

    fn with_close(call: Script, close: fn() -> Boxed<'static, ()>) -> Self {
        let service = Scripted { call, close, in_flight: InFlight::default() };
        Self { tasks: Tasks::new(Arc::new(service)), now: at(0) }
    }

    fn submit(&mut self, id: RequestId, request: Request) -> Vec<String> {
        self.tasks.submit(id, request, Moment::NEVER, self.now);
        self.output()
    }

    fn cancel(&mut self, id: RequestId) -> Vec<String> {
        self.tasks.cancel(id, self.now);
        self.output()
    }

    fn handle(&mut self, input: Input<'_>) -> Vec<String> {
        self.tasks.handle(input, self.now);
        self.output()
    }

    fn accept(&mut self, connection: ConnectionId) -> Vec<String> {
        self.handle(Input::Connected { connection, endpoints: None })
    }

    fn advance_to(&mut self, ms: u64) -> Vec<String> {
        self.now = at(ms);
        self.handle(Input::Timeout)
    }

    fn output(&mut self) -> Vec<String> {
        let (mut output, mut bytes) = (Vec::new(), Vec::new());
        loop {
            if let Some(event) = self.tasks.poll_event(self.now) {
                output.push(describe(event));
            } else if let Some(id) = self.tasks.poll_transmit(&mut bytes) {
                output.push(format!("write {} {}", id.0, String::from_utf8_lossy(&bytes)));
                bytes.clear();
            } else {
                return output;
            }
        }
    }
}

fn describe(event: Event) -> String {
    match event {
        Event::Connect(id, _) => format!("connect {}", id.0),
        Event::Close(id) | Event::Reset(id) => format!("close {}", id.0),
        Event::Response { id, response: Ok(Response::Done), .. } => format!("{id} cancelled"),
        Event::Response { id, response: Ok(_), .. } => format!("{id} ok"),
        Event::Response { id, response: Err(error), .. } => format!("{id} {:?}", error.kind()),
        Event::Signal(Signal::Poll(Scope::Lock(note))) => note,
        other => format!("{other:?}"),
    }
}

const NOTHING: [&str; 0] = [];

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn at(time: u64) -> Moment {
    Moment::from_nanos(1_000_000_000) + ms(time)
}

/// Adds a line to the driver's output.
fn note(text: impl Into<String>) {
    signal(Signal::Poll(Scope::Lock(text.into())));
}

fn dial() -> Dial {
    let to = Address::Host(("server".to_owned(), 1));
    Dial {
        to,
        name: "server".to_owned(),
        tls: false,
        deadline: now() + ms(100),
        skip: 0,
        probes_often: false,
    }
}

struct OnDrop<F: FnMut()>(F);

impl<F: FnMut()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        self.0();
    }
}

/// Never responds. When it is dropped, it starts 10 ms of work that `Drain` waits for.
fn cleans_up(service: Arc<Scripted>, _: Request) -> Boxed<'static, ()> {
    Box::pin(async move {
        let _cleanup = OnDrop(|| {
            let guard = service.in_flight.guard();
            spawn(async move {
                note("cleaning");
                sleep(ms(10)).await;
                note("clean");
                drop(guard);
            });
        });
        std::future::pending::<()>().await;
    })
}

#[test]
fn timers_fire_by_their_time_and_then_by_their_age() {
    let mut driver = TestDriver::new(|_, _| {
        Box::pin(async {
            for (name, time) in [("last", 30), ("first", 10), ("second", 10), ("third", 20)] {
                spawn(async move {
                    sleep(ms(time)).await;
                    note(name);
                });
            }
        })
    });
    assert_eq!(driver.submit(1, Request::Names(NameFilter::all())), ["1 ok"]);
    assert_eq!(driver.tasks.poll_timeout(), at(10));
    assert_eq!(driver.advance_to(9), NOTHING);
    assert_eq!(driver.advance_to(20), ["first", "second", "third"]);
    assert_eq!(driver.tasks.poll_timeout(), at(30));
    assert_eq!(driver.advance_to(30), ["last"]);
    assert_eq!(driver.tasks.poll_timeout(), Moment::NEVER);
}

#[test]
fn timeout_drops_the_future_or_its_own_timer() {
    let mut driver = TestDriver::new(|_, _| {
        Box::pin(async {
            note(format!("{:?}", timeout(ms(10), sleep(ms(50))).await));
            note(format!("{:?}", timeout(ms(50), sleep(ms(10))).await));
        })
    });
    driver.submit(1, Request::Names(NameFilter::all()));
    assert_eq!(driver.advance_to(10), ["Err(Elapsed)"]);
    assert_eq!(driver.advance_to(20), ["Ok(())", "1 ok"]);
    assert_eq!(driver.tasks.poll_timeout(), Moment::NEVER);
}

#[test]
fn yielding_returns_to_the_driver_each_time() {
    let mut driver = TestDriver::new(|_, _| {
        Box::pin(async {
            for round in ["one", "two"] {
                note(round);
                yield_now().await;
            }
        })
    });
    assert_eq!(driver.submit(1, Request::Names(NameFilter::all())), ["one"]);
    assert_eq!(driver.tasks.poll_timeout(), at(0));
    assert_eq!(driver.advance_to(0), ["two"]);
    assert_eq!(driver.advance_to(0), ["1 ok"]);
}

#[test]
fn cancel_runs_the_task_that_a_destructor_spawns() {
    let mut driver = TestDriver::new(cleans_up);
    assert_eq!(driver.submit(1, Request::Names(NameFilter::all())), NOTHING);
    driver.now = at(5);
    assert_eq!(driver.cancel(1), ["1 cancelled", "cleaning"]);
    assert_eq!(driver.cancel(1), NOTHING);
    assert_eq!(driver.submit(2, Request::Drain), NOTHING);
    assert_eq!(driver.advance_to(14), NOTHING);
    assert_eq!(driver.advance_to(15), ["clean", "2 ok"]);
}

#[test]
fn cancel_after_the_response_adds_no_second_one() {
    let mut driver = TestDriver::new(|_, _| Box::pin(async {}));
    driver.tasks.submit(1, Request::Names(NameFilter::all()), Moment::NEVER, at(0));
    assert_eq!(driver.cancel(1), ["1 ok"]);
}

#[test]
fn panic_fails_only_its_own_request() {
    let mut driver = TestDriver::new(|_, request| {
        Box::pin(async move {
            spawn(async { panic!("in the background") });
            sleep(ms(10)).await;
            assert!(matches!(request, Request::Names(_)), "in a request");
        })
    });
    driver.submit(1, Request::Info);
    driver.submit(2, Request::Names(NameFilter::all()));
    assert_eq!(driver.advance_to(10), ["1 Unavailable", "2 ok"]);
}

#[test]
fn shutdown_drains_then_closes_then_fails_the_other_requests() {
    let mut driver = TestDriver::new(cleans_up);
    driver.submit(1, Request::Names(NameFilter::all()));
    driver.submit(2, Request::Names(NameFilter::all()));
    driver.cancel(1);
    assert_eq!(driver.handle(Input::Shutdown { until: at(50) }), NOTHING);
    assert_eq!(driver.submit(3, Request::Names(NameFilter::all())), ["3 Closed"]);
    assert_eq!(driver.advance_to(10), ["clean", "closing", "2 Closed", "Closed"]);
    assert_eq!(driver.tasks.poll_timeout(), Moment::NEVER);
    assert_eq!(driver.handle(Input::Shutdown { until: at(50) }), NOTHING);
}

#[test]
fn shutdown_stops_draining_at_its_deadline() {
    let mut driver = TestDriver::new(cleans_up);
    driver.submit(1, Request::Names(NameFilter::all()));
    driver.cancel(1);
    driver.handle(Input::Shutdown { until: at(5) });
    assert_eq!(driver.advance_to(5), ["closing", "Closed"]);
}

#[test]
fn shutdown_completes_after_a_panic_in_close() {
    let mut driver = TestDriver::with_close(cleans_up, || Box::pin(async { panic!("in close") }));
    driver.submit(1, Request::Names(NameFilter::all()));
    assert_eq!(driver.handle(Input::Shutdown { until: at(0) }), ["1 Closed", "Closed"]);
}

#[test]
fn dropping_the_protocol_drops_tasks_whose_destructors_spawn() {
    let mut driver = TestDriver::new(cleans_up);
    driver.submit(1, Request::Names(NameFilter::all()));
    let service = Arc::downgrade(&driver.tasks.service);
    drop(driver);
    assert_eq!(service.strong_count(), 0);
}

#[test]
fn last_bytes_are_sent_before_the_connection_and_the_protocol_close() {
    let mut driver = TestDriver::with_close(cleans_up, || {
        Box::pin(async { connect(dial()).await.unwrap().write(b"bye") })
    });
    assert_eq!(driver.handle(Input::Shutdown { until: at(0) }), ["connect 1"]);
    assert_eq!(driver.accept(ConnectionId(1)), ["write 1 bye", "close 1", "Closed"]);
}

#[test]
fn bytes_that_arrived_before_a_break_are_read_first() {
    let mut driver = TestDriver::new(|_, _| {
        Box::pin(async {
            let (stream, mut bytes) = (connect(dial()).await.unwrap(), Vec::new());
            sleep(ms(10)).await;
            stream.write(b"too late");
            while stream.read(&mut bytes).await.is_ok() {}
            note(String::from_utf8_lossy(&bytes));
        })
    });
    driver.submit(1, Request::Names(NameFilter::all()));
    driver.accept(ConnectionId(1));
    driver.handle(Input::Received(ConnectionId(1), b"last "));
    driver.handle(Input::Received(ConnectionId(1), b"words"));
    driver.handle(Input::Broken(ConnectionId(1), Failure::Broken("reset".to_owned())));
    assert_eq!(driver.advance_to(10), ["last words", "1 ok", "close 1"]);
}

#[test]
fn connection_that_does_not_open_in_time_is_closed() {
    let mut driver = TestDriver::new(|_, _| {
        Box::pin(async { note(format!("{:?}", connect(dial()).await.err().unwrap().kind())) })
    });
    assert_eq!(driver.submit(1, Request::Names(NameFilter::all())), ["connect 1"]);
    assert_eq!(driver.advance_to(100), ["Unavailable", "1 ok", "close 1"]);
    assert_eq!(driver.accept(ConnectionId(1)), NOTHING);
}

#[test]
fn withdrawal_is_retried_and_drained_by_its_first_success() {
    let mut driver = TestDriver::new(|service, _| {
        Box::pin(async move {
            let claim = Claim::new("x".into(), Token::generate().unwrap(), 10_000, "".into());
            let withdrawal = Withdrawal::new(claim.ttl(), true, now());
            let cancel = |_| -> Boxed<'static, Result<()>> {
                note("cancel");
                let result = if now() == at(0) { Err(Error::unavailable("down")) } else { Ok(()) };
                Box::pin(std::future::ready(result))
            };
            withdraw(&claim, withdrawal, service.in_flight.guard(), cancel).await;
        })
    });
    assert_eq!(driver.submit(1, Request::Names(NameFilter::all())), ["cancel"]);
    assert_eq!(driver.submit(2, Request::Drain), NOTHING);
    driver.now = driver.tasks.poll_timeout();
    assert_eq!(driver.handle(Input::Timeout), ["cancel", "2 ok"]);
    driver.now = driver.tasks.poll_timeout();
    assert_eq!(driver.handle(Input::Timeout)[0], "cancel");
}

/// Has many tasks compete for timers, a mutex and connections.
fn busy_run() -> Vec<String> {
    let mut driver = TestDriver::new(|_, _| {
        Box::pin(async {
            let mutex = Arc::new(tokio::sync::Mutex::new(()));
            for number in 0..20 {
                let mutex = mutex.clone();
                spawn(async move {
                    let stream = connect(dial()).await.unwrap();
                    sleep(ms(number % 3)).await;
                    let _guard = mutex.lock().await;
                    yield_now().await;
                    stream.write(number.to_string().as_bytes());
                });
            }
        })
    });
    let mut output = [
        driver.submit(1, Request::Names(NameFilter::all())),
        driver.submit(2, Request::Names(NameFilter::all())),
    ]
    .concat();
    output.extend((1..=40).rev().flat_map(|connection| driver.accept(ConnectionId(connection))));
    output.extend((0..30).flat_map(|time| driver.advance_to(time)));
    output.extend(driver.handle(Input::Shutdown { until: at(30) }));
    output
}

#[test]
fn two_runs_give_the_same_events() {
    let first = busy_run();
    assert_eq!(first.iter().filter(|line| line.starts_with("write")).count(), 40);
    assert_eq!(std::thread::spawn(busy_run).join().unwrap(), first);
}

/// Tokio lets a task of its runtime use channels only 128 times before it has to yield.
#[tokio::test]
async fn channels_ignore_the_budget_of_the_drivers_task() {
    let mut driver = TestDriver::new(|_, _| {
        Box::pin(async {
            let mutex = tokio::sync::Mutex::new(());
            for _ in 0..1000 {
                drop(mutex.lock().await);
            }
        })
    });
    assert_eq!(driver.submit(1, Request::Names(NameFilter::all())), ["1 ok"]);
}
