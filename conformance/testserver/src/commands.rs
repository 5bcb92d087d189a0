//! Helpers that send commands to a test server, and poll for their effects.

use std::time::{Duration, Instant};

use crate::TestServer;
use crate::report::HANG_LIMIT;

pub(crate) fn query<T: redis::FromRedisValue>(
    server: &TestServer,
    words: &[&str],
) -> redis::RedisResult<T> {
    let mut command = redis::cmd(words[0]);
    for word in &words[1..] {
        command.arg(word);
    }
    command.query(&mut server.try_connection()?)
}

pub(crate) fn execute(server: &TestServer, words: &[&str]) {
    if let Err(error) = query::<()>(server, words) {
        panic!("{:?}: {error}", &words[..words.len().min(8)])
    }
}

pub(crate) fn eventually<T>(what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let give_up = Instant::now() + HANG_LIMIT;
    loop {
        if let Some(found) = poll() {
            return found;
        }
        assert!(Instant::now() < give_up, "not in time: {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

pub(crate) fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    eventually(what, || holds().then_some(()));
}

impl TestServer {
    /// Whether at least `replicas` replicas have caught up with this primary.
    pub(crate) fn has_synced_replicas(&self, replicas: usize) -> bool {
        let synced_count = || -> redis::RedisResult<usize> {
            let mut connection = self.try_connection()?;
            // WAIT covers only this connection's writes, so write a key. PUBLISH would not do, as a
            // cluster sends it over its bus. Try many keys, as a shard owns only some slots.
            let mut write = |number: u32| {
                let key = format!("in-step-{number}");
                redis::cmd("SET").arg(key).arg("").arg("PX").arg(1).exec(&mut connection).is_ok()
            };
            if !(0..100).any(&mut write) {
                return Ok(0);
            }
            redis::cmd("WAIT").arg(replicas).arg(100).query(&mut connection)
        };
        synced_count().is_ok_and(|answered| answered >= replicas)
    }
}
