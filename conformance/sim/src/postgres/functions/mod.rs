//! The functions of `core/src/protocol/postgres/sql` in Rust, with their names and in their files.
//! The SQL explains the rules, and `tests/postgres` compares both on random calls.
//!
//! A transaction takes no time, so that it never meets another client's row locks.

mod calls;
mod pause;
mod queue;
mod sets;
mod upkeep;

use fencelock::model::postgres::Row;

pub(super) use self::sets::granted_fence;
pub(super) use self::upkeep::holder_id;
use super::database::{Abort, Database, Pid};
use super::tables::{Boot, Tables, Text};

/// A second and an hour, in µs.
const SECOND: i64 = 1_000_000;
const HOUR: i64 = 3_600 * SECOND;
/// The limit for the waiters of a lock, and for its readers.
const MAX_ROWS: i64 = 10_000;

type Result<T> = std::result::Result<T, Abort>;

/// A transaction, which works on a copy of the tables.
pub(super) struct Transaction<'a> {
    database: &'a Database,
    pid: Pid,
    now: i64,
    pub(super) tables: Tables,
    pub(super) boot: Option<Boot>,
    pub(super) notifications: Vec<(String, String)>,
    pub(super) is_durable: bool,
}

/// The arguments that describe a lease.
struct Claim {
    token: Text,
    ttl: i64,
    label: Text,
}

impl<'a> Transaction<'a> {
    pub(super) fn begin(database: &'a Database, pid: Pid, now: i64) -> Self {
        let (tables, boot) = ((*database.tables).clone(), database.boot);
        Self { database, pid, now, tables, boot, notifications: Vec::new(), is_durable: false }
    }

    /// Runs a function with arguments in PostgreSQL's text format.
    pub(super) fn run(&mut self, function: &str, values: &[Option<String>]) -> Result<Vec<Row>> {
        let text = |at: usize| match values.get(at) {
            Some(Some(text)) => text.as_str(),
            _ => panic!("{function} lacks its argument {at}: {values:?}"),
        };
        let integer = |at| parse_integer(text(at));
        let integers =
            |at| parse_array(text(at)).into_iter().map(parse_integer).collect::<Vec<_>>();
        let truth = |at| matches!(text(at), "t" | "true");
        let claim = |ttl, label| Claim {
            token: text(1).into(),
            ttl: integer(ttl),
            label: text(label).into(),
        };
        let result = match function {
            "acquire" => {
                let client = values[5].as_deref().map(|id| (id, truth(6)));
                self.acquire(text(0), &claim(2, 3), integer(4), client)?
            }
            "first_acquire" => {
                let is_due = self.tables.tidying.map(|_| boolean(self.due_tidying().is_some()));
                let mut rows = self.run("acquire", values)?;
                rows[0].push(is_due);
                return Ok(rows);
            }
            _ if function.ends_with("_set") => return Ok(vec![self.run_set(function, values)?]),
            "adopt" => self.adopt(text(0), &claim(2, 3), text(4), integer(5))?,
            "poll" => {
                self.poll(text(0), &parse_array(text(1)), &integers(2), (text(3), truth(4)))?
            }
            "release" => self.release(text(0), text(1), integer(2))?.to_owned(),
            "cancel" => self.cancel(text(0), text(1)).map(|()| String::new())?,
            "extend" => {
                let (names, tokens) = (parse_array(text(0)), parse_array(text(1)));
                self.extend(&names, &tokens, &integers(2), &integers(3), truth(4))?
            }
            "extend_by_token" => self.extend_by_token(text(0), text(1), integer(2), truth(3))?,
            "reclaim" => self.reclaim(text(0), &claim(3, 4), integer(2), integer(5))?.to_owned(),
            "release_before_reclaim" => {
                return self.run("reclaim", values).and_then(|_| self.run("release", values));
            }
            "force_release" => boolean(self.force_release(text(0))?),
            // The client has this as a statement of its own, around `force_release`.
            "release_holder" => {
                let token = self.tables.locks.get(text(0)).and_then(|lock| lock.token.as_deref());
                let is_meant = token.is_some_and(|token| holder_id(token) == text(1));
                boolean(is_meant && self.force_release(text(0))?)
            }
            // The client has this as a statement of its own, around `adopt` and `acquire`.
            "supersede" => {
                let old = self.tables.locks.get(text(0)).filter(|lock| lock.until > self.now);
                let old = old.and_then(|lock| Some((lock.token.clone()?, lock.fence)));
                match old.filter(|(token, _)| holder_id(token) == text(4)) {
                    Some((token, fence)) => self.adopt(text(0), &claim(2, 3), &token, fence)?,
                    None => self.acquire(text(0), &claim(2, 3), 0, None)?,
                }
            }
            "use" => boolean(self.record_use(integer(0))),
            "flush" => {
                // The session passes whether a call is owed the flush.
                self.is_durable = truth(0);
                boolean(self.is_durable)
            }
            "tidy" => boolean(self.tidy()?),
            "inspect" => return Ok(self.inspect(text(0))),
            _ => panic!("the fake PostgreSQL lacks the function {function}"),
        };
        Ok(vec![vec![Some(result)]])
    }

    /// The client has this as a statement of its own, around `inspect` and `extend`.
    fn extend_by_token(&mut self, name: &str, token: &str, ttl: i64, skip: bool) -> Result<String> {
        let fence = self.inspect(name)[0][2].as_deref().map_or(0, parse_integer);
        self.extend(&[name], &[token], &[fence], &[ttl], skip)
    }

    /// The end of a lease that begins now.
    fn end_of(&self, ttl: i64) -> i64 {
        self.now + ttl * 1_000
    }

    /// PostgreSQL drops a notification that its transaction has sent before.
    fn notify(&mut self, client: &str, text: String) {
        let notification = (format!("fl_{client}"), text);
        if !self.notifications.contains(&notification) {
            self.notifications.push(notification);
        }
    }
}

/// Decodes a token's mode: the number of slots, 0 for a reader, or `None` for an exclusive lock.
fn slots(token: &str) -> Option<i64> {
    token.get(27..).map(|mode| if mode == "r" { 0 } else { parse_integer(mode) })
}

fn boolean(value: bool) -> String {
    if value { "t" } else { "f" }.to_owned()
}

fn parse_integer(text: &str) -> i64 {
    text.parse().unwrap_or_else(|_| panic!("{text:?} is no integer"))
}

/// Parses an array whose items are quoted, and have no escapes.
fn parse_array(text: &str) -> Vec<&str> {
    match text.strip_prefix("{\"").and_then(|rest| rest.strip_suffix("\"}")) {
        Some(items) if !items.contains('\\') => items.split("\",\"").collect(),
        _ => panic!("the fake PostgreSQL can't parse the array {text}"),
    }
}

fn count<T>(items: impl IntoIterator<Item = T>) -> i64 {
    items.into_iter().map(|_| 1).sum()
}
