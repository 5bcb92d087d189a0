//! Compares the fake PostgreSQL with the real one.
#![cfg(test)]

mod functions;
mod protocol;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use fencelock::model::postgres::{Message, decode};
use fencelock_testserver::TestPostgres;

/// Starts a server whose schema reads the time and the timeline from the table `test`, and waits
/// only briefly for a locked row.
fn start_server(now: i64) -> TestPostgres {
    // The functions discourage scans, so the server would compile each read of that table.
    let server = TestPostgres::start_with(&["autovacuum=off", "jit=off"]);
    let mut session = server.session("postgres");
    let schema = fencelock::postgres_schema().replace("polls < 50 ", "polls < 1 ");
    session.run(&schema.replace("'500ms'", "'5ms'").replace("'200ms'", "'5ms'"));
    session.run(&format!(
        "CREATE TABLE test AS SELECT {now}::bigint AS now, 0 AS timeline;
        CREATE OR REPLACE FUNCTION fencelock.clock() RETURNS bigint LANGUAGE plpgsql
            AS 'BEGIN RETURN (SELECT now FROM public.test); END';
        CREATE OR REPLACE FUNCTION fencelock.timeline() RETURNS text LANGUAGE plpgsql
            AS 'BEGIN RETURN (SELECT timeline FROM public.test); END';
        UPDATE fencelock.used SET timeline = fencelock.timeline()"
    ));
    server
}

/// A connection to a real server, which shows each message.
struct Connection(TcpStream);

impl Connection {
    fn open(port: u16) -> Self {
        let stream = TcpStream::connect(("127.0.0.1", port)).expect("the server listens");
        stream.set_nodelay(true).expect("the socket is open");
        stream.set_read_timeout(Some(Duration::from_secs(30))).expect("the socket is open");
        Self(stream)
    }

    fn write(&mut self, bytes: &[u8]) {
        self.0.write_all(bytes).expect("the server reads");
    }

    fn read(&mut self, count: usize) -> Vec<u8> {
        let mut bytes = vec![0; count];
        self.0.read_exact(&mut bytes).expect("the server responds");
        bytes
    }

    /// Reads one message, with its type and its length.
    fn read_message(&mut self) -> Vec<u8> {
        let head = self.read(5);
        let length = u32::from_be_bytes([head[1], head[2], head[3], head[4]]);
        [head, self.read(length as usize - 4)].concat()
    }
}

fn parse(bytes: &[u8]) -> (Message, usize) {
    decode(bytes).expect("the message is valid").expect("the message is complete")
}
