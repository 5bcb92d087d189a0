//! What a list of holders doesn't tell: a missing store, and on PostgreSQL the pause after a crash
//! and open transactions. `show`, `ls`, `top` and `doctor` report these conditions.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::thread;
use std::time::{Duration, Instant};

use fencelock::blocking::Client;
use serde_json::Value;

use crate::duration::format_duration;
use crate::output::escape_controls;
use crate::store;

/// The age from which a transaction is reported, as it keeps many dead rows from being vacuumed.
const LONG_TRANSACTION_AGE: Duration = Duration::from_secs(600);
/// The server hides the age of another role's transaction. Such a transaction is reported if it
/// outlasts this time, and if enough later transactions have begun.
const OBSERVATION_TIME: Duration = Duration::from_secs(1);
/// How many later transactions make one of unknown age suspect. The number is high, so that `show`
/// and `ls` seldom have to wait.
const MIN_LATER_TRANSACTIONS: u64 = 1000;
/// At most this many long transactions are reported.
const MAX_REPORTED: usize = 3;

/// A server's report about itself, as lines of `name:value`.
pub(crate) struct Info<'a>(pub(crate) &'a str);

impl Info<'_> {
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        let mut lines = self.0.lines().filter_map(|line| line.split_once(':'));
        lines.find(|(key, _)| *key == name).map(|(_, value)| value.trim())
    }

    /// Returns the items of a value that is a JSON array.
    fn items(&self, name: &str) -> Vec<Value> {
        self.get(name).and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
    }
}

/// The conditions of a server.
#[derive(Debug, Default)]
pub(crate) struct Conditions {
    pub(crate) pause: Option<Pause>,
    /// The locks or slots whose lease has ended, and which a transaction keeps taken. The names lack
    /// the client's prefix.
    pub(crate) kept: BTreeMap<String, Transaction>,
    pub(crate) long: Vec<LongTransaction>,
    /// How many further long transactions there are.
    unlisted_long: usize,
    /// The notice that no client has created the store, if that is so.
    pub(crate) missing_store: Option<String>,
    /// Why the conditions could not be read.
    failure: Option<String>,
}

/// Reads a server's conditions, and remembers when it first saw each transaction whose age the
/// server hides.
pub(crate) struct ConditionWatcher {
    /// A transaction of unknown age is reported only after this many later ones have begun.
    min_later: u64,
    first_seen: BTreeMap<String, Instant>,
    /// True if the last report had a suspect transaction that is not yet old enough to report.
    is_undecided: bool,
}

impl ConditionWatcher {
    pub(crate) fn new() -> Self {
        Self { min_later: MIN_LATER_TRANSACTIONS, first_seen: BTreeMap::new(), is_undecided: false }
    }

    /// Creates a watcher for `doctor`, which also reports an open transaction on an idle server.
    pub(crate) fn thorough() -> Self {
        Self { min_later: 0, ..Self::new() }
    }

    /// Polls until the suspect transactions have ended, or are old enough to report.
    pub(crate) fn settle(mut self, client: &Client) -> Conditions {
        let mut conditions = self.poll(client);
        let begun = Instant::now();
        let mut is_over = false;
        while self.is_undecided && !is_over {
            thread::sleep(OBSERVATION_TIME / 10);
            is_over = begun.elapsed() >= OBSERVATION_TIME;
            conditions = self.poll(client);
        }
        conditions
    }

    /// Queries the server once. An error becomes a note, as the locks are still worth showing.
    pub(crate) fn poll(&mut self, client: &Client) -> Conditions {
        self.is_undecided = false;
        if !client.server().starts_with("postgres:") {
            let missing_store = store::describe_missing(&client.server());
            return Conditions { missing_store, ..Conditions::default() };
        }
        let report: String = match client.server_info() {
            Ok(reports) => reports.into_iter().map(|(_, report)| report).collect(),
            Err(error) => {
                return Conditions { failure: Some(error.to_string()), ..Conditions::default() };
            }
        };
        let info = Info(&report);
        let pause = |name, has_begun| {
            let ms = info.get(name)?.parse().ok().filter(|&ms| ms > 0)?;
            Some(Pause { remaining: Duration::from_millis(ms), has_begun })
        };
        let kept = |item: &Value| {
            let name = item["name"].as_str()?.strip_prefix(client.prefix())?;
            Some((name.to_owned(), Transaction::read(item)))
        };
        let mut long = self.long_transactions(&info);
        let unlisted_long = long.len().saturating_sub(MAX_REPORTED);
        long.truncate(MAX_REPORTED);
        let no_schema = "the schema fencelock does not exist yet in this database; check the URL";
        Conditions {
            pause: pause("pause_ms", true).or_else(|| pause("coming_pause_ms", false)),
            kept: info.items("kept").iter().filter_map(kept).collect(),
            long,
            unlisted_long,
            missing_store: (info.get("schema_version") == Some("0")).then(|| no_schema.to_owned()),
            failure: None,
        }
    }

    fn long_transactions(&mut self, info: &Info<'_>) -> Vec<LongTransaction> {
        let (before, now) = (std::mem::take(&mut self.first_seen), Instant::now());
        let mut long = Vec::new();
        for item in info.items("transactions") {
            let id = item["id"].to_string();
            let seen = before.get(&id).copied().unwrap_or(now);
            self.first_seen.insert(id, seen);
            let known = item["seconds"].as_i64().map(|seconds| seconds.max(0).unsigned_abs());
            let (age, is_age_known) =
                (known.map_or(now - seen, Duration::from_secs), known.is_some());
            let later = item["later"].as_u64().unwrap_or(0);
            let is_suspect = !is_age_known && later >= self.min_later;
            self.is_undecided |= is_suspect && age < OBSERVATION_TIME;
            if age > LONG_TRANSACTION_AGE || is_suspect && age >= OBSERVATION_TIME {
                let role = item["role"].as_str().unwrap_or_default().to_owned();
                let transaction = Transaction::read(&item);
                long.push(LongTransaction { transaction, role, age, is_age_known, later });
            }
        }
        long
    }
}

impl Conditions {
    /// Returns one line for each condition that affects all locks.
    pub(crate) fn notes(&self) -> Vec<String> {
        let failure = self.failure.iter().map(|why| {
            format!("a pause or an open transaction would not be shown: {}", escape_controls(why))
        });
        let pause = self.pause.iter().map(Pause::to_string);
        let missing = self.missing_store.iter().map(|notice| escape_controls(notice).into_owned());
        let long = self.long.iter().map(LongTransaction::to_string).chain(self.describe_unlisted());
        missing.chain(failure).chain(pause).chain(long).collect()
    }

    /// Says how many long transactions are left out, if any.
    pub(crate) fn describe_unlisted(&self) -> Option<String> {
        let count = self.unlisted_long;
        (count > 0).then(|| format!("further long transactions that are not listed: {count}"))
    }
}

/// The pause after a crash or a fail-over.
#[derive(Debug)]
pub(crate) struct Pause {
    pub(crate) remaining: Duration,
    /// False until a client's request begins the pause.
    has_begun: bool,
}

impl Display for Pause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let from = if self.has_begun { "" } else { " from the next request on" };
        write!(
            f,
            "pause: no lock is granted for {}{from}, as the server has recovered from a crash, a \
             fail-over or a repair",
            format_duration(self.remaining)
        )
    }
}

/// An open transaction. The server may report neither its session nor a prepared name.
#[derive(Clone, Debug)]
pub(crate) struct Transaction {
    /// The pid of the transaction's session.
    pub(crate) pid: Option<u64>,
    /// The name of a prepared transaction.
    pub(crate) gid: Option<String>,
}

impl Transaction {
    fn read(item: &Value) -> Self {
        Self { pid: item["pid"].as_u64(), gid: item["gid"].as_str().map(str::to_owned) }
    }

    /// Returns the text for the holder column. It has two words, like `lease 3f9c01ab`.
    pub(crate) fn name(&self) -> String {
        match (self.pid, &self.gid) {
            (_, Some(_)) => "prepared transaction".to_owned(),
            (Some(pid), None) => format!("transaction {pid}"),
            (None, None) => "unknown transaction".to_owned(),
        }
    }

    pub(crate) fn describe_blocking(&self) -> String {
        format!("a lease has ended, but the {} is still open and keeps it taken", self.name())
    }

    pub(crate) fn remedy(&self) -> String {
        match (self.pid, &self.gid) {
            (_, Some(gid)) => {
                format!(
                    "to end it: COMMIT or ROLLBACK PREPARED '{}'",
                    escape_controls(gid).replace('\'', "''")
                )
            }
            (Some(pid), None) => format!("to end it: SELECT pg_terminate_backend({pid})"),
            (None, None) => "find it by the query in docs/stores/postgres-operations.md".to_owned(),
        }
    }
}

/// A transaction that keeps dead rows.
#[derive(Debug)]
pub(crate) struct LongTransaction {
    transaction: Transaction,
    role: String,
    age: Duration,
    /// False if the server hides the age, which then counts from the first report.
    is_age_known: bool,
    /// The number of transactions whose dead rows it keeps.
    later: u64,
}

impl LongTransaction {
    pub(crate) fn remedy(&self) -> String {
        let see = "to see its age: GRANT pg_read_all_stats TO this role\n";
        format!("{}{}", if self.is_age_known { "" } else { see }, self.transaction.remedy())
    }
}

impl Display for LongTransaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let age = format_duration(self.age) + if self.is_age_known { "" } else { " or more" };
        let session =
            self.transaction.pid.map_or("prepared".to_owned(), |pid| format!("pid {pid}"));
        write!(
            f,
            "a transaction has been open for {age} ({session}, role {}), and keeps the dead rows of {} \
             later ones: the tables of locks grow until it ends",
            escape_controls(&self.role),
            self.later
        )
    }
}
