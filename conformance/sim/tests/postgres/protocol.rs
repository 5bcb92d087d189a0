//! Sends the bytes of shipped clients to the real server and to the fake, and compares the messages
//! that come back.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use fencelock::ClientOptions;
use fencelock::model::postgres::Message;
use fencelock::portable::{Client, Event, LockSettings, Moment};
use fencelock_sim::FUNCTIONS;
use fencelock_sim::io::START;
use fencelock_sim::ms;
use fencelock_sim::network::{SocketId, endpoints};
use fencelock_sim::postgres::{self, Database, Endpoint};
use fencelock_sim::rng::Rng;
use fencelock_testserver::{Session, TestBouncer, TestPostgres};

use super::{Connection, parse, start_server};

/// Two clients, each of whose connections goes to both servers. The clients get the fake's bytes.
struct Rig {
    server: TestPostgres,
    control: Session,
    port: u16,
    fake: Endpoint,
    now: Duration,
    clients: [Client; 2],
    /// The client, its id of the connection, and the real connection, by the fake's id.
    connections: BTreeMap<SocketId, (usize, u32, Connection)>,
    last_socket: SocketId,
    /// The result of each call.
    results: BTreeMap<u32, Event>,
    /// The messages that were compared.
    messages: Vec<String>,
}

/// Describes a message, without what differs between two servers: ids, versions and texts of errors.
fn describe(bytes: &[u8]) -> String {
    match parse(bytes).0 {
        Message::Process(_) => "process".to_owned(),
        Message::Error(error) => format!("error {}", error.code),
        Message::Notification(_) => format!("notification {}", bytes[9..].escape_ascii()),
        Message::Row(row) if row[0].as_ref().is_some_and(|text| text.starts_with("PostgreSQL")) => {
            format!("{} facts: {:?}", row.len(), [&row[2], &row[4], &row[5]])
        }
        _ => bytes.escape_ascii().to_string(),
    }
}

fn micros(time: Duration) -> i64 {
    i64::try_from((START + time).as_micros()).expect("the time is in this century")
}

impl Rig {
    fn new(server: TestPostgres, pooler: Option<&TestBouncer>) -> Self {
        let url = "postgres://postgres@postgres.test/postgres";
        let client = |_| Client::new(url, ClientOptions::new(), FUNCTIONS, Moment::from_nanos(0));
        Self {
            port: pooler.map_or(server.port(), TestBouncer::port),
            control: server.session("postgres"),
            server,
            fake: Endpoint::new(Database::installed(), pooler.is_some(), &mut Rng::new(1, 0)),
            now: Duration::ZERO,
            clients: [0, 1].map(client).map(|client| client.expect("the URL is valid")),
            connections: BTreeMap::new(),
            last_socket: 0,
            results: BTreeMap::new(),
            messages: Vec::new(),
        }
    }

    fn moment(&self) -> Moment {
        Moment::from_nanos(0) + self.now
    }

    /// Runs the clients and both servers for a time.
    fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        loop {
            while self.run_client(0) | self.run_client(1) | self.compare_responses() {}
            let timers = self.clients.iter().map(|it| Duration::from_nanos(it.wake_at().nanos()));
            let next = timers.fold(self.fake.next_timeout(), Ord::min);
            if self.now == end {
                return;
            }
            self.set_clock(next.max(self.now + ms(1)).min(end));
        }
    }

    fn set_clock(&mut self, now: Duration) {
        self.now = now;
        self.control.run(&format!("UPDATE test SET now = {}", micros(now)));
    }

    /// Returns whether the client has done anything.
    fn run_client(&mut self, number: usize) -> bool {
        let moment = self.moment();
        let client = &mut self.clients[number];
        if client.wake_at() <= moment {
            client.wake(moment);
        }
        let mut has_written = false;
        for (id, bytes) in client.take_writes() {
            let mut connections = self.connections.iter_mut();
            if let Some((&socket, (.., real))) =
                connections.find(|(_, it)| (it.0, it.1) == (number, id))
            {
                real.write(&bytes);
                self.fake.receive(socket, &bytes, self.now);
                has_written = true;
            }
        }
        // One client's requests are done before the next one's, so both servers see one order.
        has_written |= self.compare_responses();
        match self.clients[number].next_event() {
            Some(Event::Connect { connection, .. }) => {
                self.last_socket += 1;
                assert!(self.fake.accept(0, self.last_socket, self.now));
                self.connections
                    .insert(self.last_socket, (number, connection, Connection::open(self.port)));
                self.clients[number].connected_from(
                    connection,
                    endpoints(self.last_socket),
                    moment,
                );
            }
            Some(
                result @ (Event::Acquired { call, .. }
                | Event::Done { call, .. }
                | Event::Busy { call }
                | Event::Failed { call, .. }
                | Event::Listed { call, .. }
                | Event::Told { call, .. }),
            ) => _ = self.results.insert(call, result),
            Some(_) => {}
            None => return has_written,
        }
        true
    }

    /// Expects the fake's output from the real server, too. Returns whether there was any.
    fn compare_responses(&mut self) -> bool {
        let (moment, mut has_output) = (self.moment(), false);
        while let Some((socket, event)) = self.fake.poll_event(self.now) {
            let postgres::Event::Sent(bytes) = event else { continue };
            let (client, id, real) =
                self.connections.get_mut(&socket).expect("the socket is known");
            let mut rest = &bytes[..];
            if rest == b"N" {
                assert_eq!(real.read(1), std::mem::take(&mut rest), "neither server has TLS");
            }
            while !rest.is_empty() {
                let fake = describe(rest.split_off(..parse(rest).1).expect("the message is whole"));
                // The fake leaves out parameter reports and descriptions of rows.
                let mut messages = std::iter::repeat_with(|| real.read_message());
                let real = messages.find(|it| !b"ST".contains(&it[0])).map(|it| describe(&it));
                assert_eq!(Some(&fake), real.as_ref(), "after:\n{}", self.messages.join("\n"));
                self.messages.push(fake);
            }
            self.clients[*client].received(*id, &bytes, moment);
            has_output = true;
        }
        has_output
    }

    fn acquire(&mut self, client: usize, call: u32, name: &str) {
        let settings = LockSettings { ttl: Some(ms(3_000)), ..LockSettings::default() };
        let lock = Arc::new(self.clients[client].lock(name, &settings).expect("the lock is valid"));
        let moment = self.moment();
        self.clients[client].acquire(call, &lock, Some(ms(10_000)), moment);
    }

    fn lease(&self, call: u32) -> u32 {
        match self.results.get(&call) {
            Some(Event::Acquired { lease, .. }) => *lease,
            other => panic!("call {call} has no lease: {other:?}"),
        }
    }

    fn count(&self, text: &str) -> usize {
        self.messages.iter().filter(|message| message.contains(text)).count()
    }

    /// Takes, renews, hands on and forces a lock, and then takes one whose row is locked for a while.
    fn run_script(&mut self) {
        self.acquire(0, 1, "a");
        self.run_for(ms(10));
        self.acquire(1, 2, "a");
        self.run_for(ms(1_500));
        let (lease, moment) = (self.lease(1), self.moment());
        self.clients[0].release(lease, 3, None, moment);
        self.run_for(ms(300));
        self.lease(2);
        let moment = self.moment();
        self.clients[0].force_release(4, "a", moment);
        self.run_for(ms(1_500));

        let mut application = self.server.session("postgres");
        application.run("BEGIN; SELECT FROM fencelock.lock WHERE name = 'a' FOR NO KEY UPDATE");
        self.fake.database().lock_row("a");
        self.acquire(0, 5, "a");
        self.run_for(ms(499));
        // Compare the error before the client retries, so that the retry finds the row free on both.
        self.set_clock(self.now + ms(1));
        self.compare_responses();
        application.run("COMMIT");
        self.fake.database().end_transactions();
        self.run_for(ms(10));
        self.lease(5);
        assert_eq!(self.count("error 55P03"), 1);
    }
}

#[test]
fn the_fake_server_responds_like_the_real_one() {
    let mut rig = Rig::new(start_server(micros(Duration::ZERO)), None);
    rig.run_script();
    assert_eq!((rig.count("\\x00G fl1-"), rig.count("fl_forced\\x00E fl1-")), (1, 2));
}

#[test]
fn the_fake_pooler_responds_like_pgbouncer() {
    let server = start_server(micros(Duration::ZERO));
    let pooler = TestBouncer::start(&server, "transaction");
    let mut rig = Rig::new(server, Some(&pooler));
    // Calls that wait together make a batch.
    (10..14).for_each(|call| rig.acquire(0, call, &format!("batch-{call}")));
    rig.run_script();
    assert!(rig.count("COMMIT") > 0 && rig.count("notification") == 0, "{:#?}", rig.messages);
}
