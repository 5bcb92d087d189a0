//! A process that appends entries to one value, by reading and rewriting it under a lock. It waits
//! between its last check of the lease and its write, so that a test can stop or kill it there.
//!
//! It speaks the drivers' line protocol:
//!
//! | operation | arguments | response |
//! |---|---|---|
//! | `prepare` | `url` `way` `name` `path` `entry` | comes when the lease has passed its last check |
//! | `write` | | `written` (0, 1) |
#![expect(clippy::print_stdout, reason = "responses go to the standard output")]

use std::error::Error;
use std::fs;
use std::time::Duration;

use fencelock::ErrorKind;
use fencelock::blocking::{Client, Lease};
use fencelock::fenced::RunError;
use fencelock_conformance::line::{Fields, Message, Request};
use redis::{Cmd, Connection};

/// Short, as each stop and each kill makes the next holder wait that long.
const TTL: Duration = Duration::from_millis(400);

type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn read_request() -> Result<Request> {
    let line = std::io::stdin().lines().next().ok_or("the input has ended")??;
    Ok(Request::parse(&line)?)
}

fn respond(id: u64, fields: Fields) {
    println!("{}", Message::Response(id, Ok(fields)));
}

/// One update, from its request `prepare` to its request `write`.
struct Update<'a> {
    prepare: &'a Request,
    redis: Connection,
    write: Option<Request>,
}

impl Update<'_> {
    fn field(&self, key: &str) -> Result<&str> {
        Ok(self.prepare.fields.text(key)?)
    }

    /// Reports that the lease has passed its last check, and waits for the request to write.
    fn await_write(&mut self) -> Result<()> {
        if self.write.is_none() {
            respond(self.prepare.id, Fields::default());
            self.write = Some(read_request()?);
        }
        Ok(())
    }

    fn appended(&self, old: Option<Vec<u8>>) -> Result<Vec<u8>> {
        Ok([&old.unwrap_or_default(), self.field("entry")?.as_bytes(), b" "].concat())
    }

    fn run(&mut self, lease: &Lease) -> Result<()> {
        let (key, path) = (format!("{}:value", lease.name()), self.field("path")?.to_owned());
        match self.field("way")? {
            "redis" => self.run_fenced(&lease.fenced(), &key)?,
            "mark" => self.run_fenced(&lease.fenced().mark(format!("{key}:mark")), &key)?,
            "file" => {
                let file = lease.fenced_file(path)?;
                let new = self.appended(file.read()?)?;
                lease.check()?;
                self.await_write()?;
                file.replace(&new)?;
            }
            "unfenced-redis" => {
                let old = Cmd::get(&key).query(&mut self.redis)?;
                let new = self.appended(old)?;
                lease.check()?;
                self.await_write()?;
                Cmd::set(&key, new).exec(&mut self.redis)?;
            }
            "unfenced-file" => {
                let draft = format!("{path}.{}", lease.fence());
                fs::write(&draft, self.appended(Some(fs::read(&path)?))?)?;
                lease.check()?;
                self.await_write()?;
                fs::rename(draft, path)?;
            }
            way => return Err(format!("unknown way {way}").into()),
        }
        Ok(())
    }

    fn run_fenced(&mut self, fenced: &fencelock::fenced::Fenced<'_>, key: &str) -> Result<()> {
        let old = fenced.run(&mut self.redis, &[Cmd::get(key)])?.remove(0);
        let write = [Cmd::set(key, self.appended(redis::from_redis_value(old)?)?)];
        // The call checks the lease itself. Waiting after that leaves the refusal to Redis.
        let send = async |command: Cmd| {
            self.await_write().map_err(|error| std::io::Error::other(error.to_string()))?;
            command.query(&mut self.redis)
        };
        let runtime = tokio::runtime::Builder::new_current_thread().build()?;
        runtime.block_on(fenced.run_async(&write, send))?;
        Ok(())
    }
}

fn is_lost(error: &(dyn Error + 'static)) -> bool {
    let error = match error.downcast_ref() {
        Some(RunError::Lock(error)) => Some(error),
        _ => error.downcast_ref::<fencelock::Error>(),
    };
    error.is_some_and(|error| error.kind() == ErrorKind::Lost)
}

/// Serves a request `prepare`, and the request `write` that follows it.
fn update(prepare: &Request) -> Result<()> {
    let url = prepare.fields.text("url")?;
    let lock = Client::connect(url)?.lock(prepare.fields.text("name")?).ttl(TTL);
    let redis = redis::Client::open(url)?.get_connection()?;
    let mut update = Update { prepare, redis, write: None };
    // On a busy machine, a lease may end before its last check.
    loop {
        let lease = lock.acquire()?;
        let is_written = match update.run(&lease) {
            Ok(()) => true,
            Err(error) if is_lost(&*error) => false,
            Err(error) => return Err(error),
        };
        // The release of a lost lease fails.
        drop(lease.release());
        if let Some(write) = &update.write {
            respond(write.id, Fields::default().with("written", u8::from(is_written)));
            return Ok(());
        }
    }
}

fn main() -> Result<()> {
    let hello = read_request()?;
    respond(hello.id, Fields::default().with("name", "updater").with("can", ""));
    loop {
        update(&read_request()?)?;
    }
}
