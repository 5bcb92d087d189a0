//! Commands of the tests' own to a server, and waiting for what they lead to.

use std::time::{Duration, Instant};

use crate::{START_LIMIT, TestServer};

pub(crate) fn ask<T: redis::FromRedisValue>(
    server: &TestServer,
    words: &[&str],
) -> redis::RedisResult<T> {
    let mut command = redis::cmd(words[0]);
    for word in &words[1..] {
        command.arg(word);
    }
    command.query(&mut server.try_connection()?)
}

pub(crate) fn tell(server: &TestServer, words: &[&str]) {
    if let Err(error) = ask::<()>(server, words) {
        panic!("{:?}: {error}", &words[..words.len().min(8)])
    }
}

pub(crate) fn eventually<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let give_up = Instant::now() + START_LIMIT;
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(Instant::now() < give_up, "[timing] not in time: {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

pub(crate) fn await_that(what: &str, mut holds: impl FnMut() -> bool) {
    eventually(what, || holds().then_some(()));
}

impl TestServer {
    /// Whether so many replicas have what this primary has now.
    pub(crate) fn has_in_step(&self, replicas: usize) -> bool {
        let in_step = || -> redis::RedisResult<usize> {
            let mut connection = self.try_connection()?;
            // WAIT is about what its own connection wrote, and a cluster's replicas hear of a PUBLISH in another
            // way. In a cluster this server has some of these keys.
            let mut write = |number: u32| {
                let key = format!("in-step-{number}");
                redis::cmd("SET").arg(key).arg("").arg("PX").arg(1).exec(&mut connection).is_ok()
            };
            if !(0..100).any(&mut write) {
                return Ok(0);
            }
            redis::cmd("WAIT").arg(replicas).arg(100).query(&mut connection)
        };
        in_step().is_ok_and(|answered| answered >= replicas)
    }
}
