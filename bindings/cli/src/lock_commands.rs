//! `fencelock show`, `ls` and `release`.
//!
//! - Long lists are truncated, and the command says so. `ls` prints at most 1,000 locks
//!   (`--limit`). `show` prints at most 100 holders and 100 waiters. In JSON, look for the fields
//!   `list_truncated` (on the last lock), `holders_truncated` and `queue_truncated`.
//! - Dead waiters are included in the count that `ls` shows, until another client removes them from
//!   the queue. `show` and `top` omit dead waiters, with two exceptions. On `ZooKeeper`, a dead
//!   waiter is shown until its session ends. On Kubernetes, a dead waiter is shown until the lock
//!   is next granted.
//! - If the store's file or PostgreSQL schema does not exist yet, `show` and `ls` say so on
//!   standard error, and exit with 0. `show --json` then includes a `store_missing` field, and
//!   `top` shows a notice in its header. `release` also reports a missing file, and doesn't create
//!   it.

use std::io::{IsTerminal, stdin};
use std::time::Duration;

use clap::Args;
use fencelock::blocking::Client;
use fencelock::{Error, ErrorKind, Holder, Inspection, LastSuccess, Waiter};
use serde_json::{Value, json};

use crate::conditions::{ConditionWatcher, Conditions, Transaction};
use crate::exit::{Failure, USAGE};
use crate::forcing::{self, ForceOutcome};
use crate::output::{print, print_json, print_notice};
use crate::top::{self, SortOrder, ViewOptions};
use crate::wording::{self, HEADINGS, NOBODY_HOLDS, RELEASE_QUESTION, describe_holder, row};
use crate::{Server, store};

/// The maximum number of waiters that [`Client::waiters`] returns.
const MAX_LISTED_WAITERS: usize = 100;

/// The options of `fencelock show`.
#[derive(Args, Debug)]
pub(crate) struct Show {
    /// The lock's name
    name: String,
    /// Print JSON, for programs
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    server: Server,
}

/// The options of `fencelock release`.
#[derive(Args, Debug)]
pub(crate) struct Release {
    /// The lock's name
    name: String,
    /// Don't ask for confirmation
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    server: Server,
}

/// The options of `fencelock ls`.
#[derive(Args, Debug)]
pub(crate) struct Ls {
    /// List only locks of such a name: * stands for any text, ? for one letter
    #[arg(default_value = "*")]
    pattern: String,
    /// Print JSON, for programs: one line for each lock
    #[arg(long)]
    json: bool,
    /// The largest number of locks to list
    #[arg(long, default_value_t = 1000, value_name = "COUNT")]
    limit: usize,
    /// Keep the list up to date, as top does
    #[arg(long, conflicts_with = "json")]
    watch: bool,
    #[command(flatten)]
    server: Server,
}

impl Show {
    pub(crate) fn execute(self) -> Result<u8, Failure> {
        let client = self.server.observe()?;
        let mut seen = client.inspect(&self.name)?;
        let queue = live_waiters(&client, &self.name, &mut seen.waiters)?;
        if seen.holders.is_empty() && queue.is_empty() && self.name.contains(['*', '?']) {
            print_notice("show takes the name of one lock; for a pattern, use fencelock ls");
        }
        let conditions = ConditionWatcher::new().settle(&client);
        let last_success = last_success(&client, &self.name)?;
        let unlisted_holders = wording::describe_unlisted_holders(&seen.holders);
        let unlisted_waiters = seen.waiters.saturating_sub(queue.len() as u64);
        if self.json {
            conditions.notes().iter().chain(&unlisted_holders).for_each(|note| print_notice(note));
            let mut lock = as_json(&seen, &conditions);
            lock["queue"] = queue.iter().map(waiter_as_json).collect();
            if unlisted_waiters > 0 {
                print_notice(&wording::describe_partial_list(queue.len(), "waiter"));
                lock["queue_truncated"] = true.into();
            }
            if let Some(LastSuccess { host, period, at, age }) = last_success {
                let [period, time, age] = [period, at, age].map(|time| time.as_secs_f64());
                lock["last_success"] =
                    json!({"label": host, "period": period, "time": time, "age": age});
            }
            print_json(&lock);
            return Ok(0);
        }
        if seen.holders.is_empty() {
            print(NOBODY_HOLDS);
        }
        for holder in &seen.holders {
            print(&describe_holder(holder));
        }
        if let Some(line) = unlisted_holders {
            print(&line);
        }
        if let Some(keeper) = conditions.kept.get(&self.name) {
            print(&format!("{}; {}", keeper.describe_blocking(), keeper.remedy()));
        }
        if seen.waiters > 0 {
            print(&wording::wait(seen.waiters));
        }
        for (place, waiter) in (1..).zip(&queue) {
            print(&format!("{place:>4}. {}", wording::describe_waiter(waiter)));
        }
        if unlisted_waiters > 0 {
            print(&format!("      {}", wording::and_more(unlisted_waiters)));
        }
        if let Some(last) = &last_success {
            print(&wording::describe_success(last));
        }
        conditions.notes().iter().for_each(|note| print_notice(note));
        Ok(0)
    }
}

/// Returns the last success of the periodic job with this name, if there is one.
fn last_success(client: &Client, name: &str) -> Result<Option<LastSuccess>, Error> {
    match client.inspect(&fencelock::periodic_marker_of(name)) {
        Ok(marker) => Ok(marker.holders.first().and_then(LastSuccess::of)),
        // The lock's name may be too long for a marker, or the only one that the user may read.
        Err(error) if matches!(error.kind(), ErrorKind::InvalidArgument | ErrorKind::Denied) => {
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

impl Ls {
    pub(crate) fn execute(self) -> Result<u8, Failure> {
        let client = self.server.observe()?;
        if self.watch {
            let Self { pattern, limit, .. } = self;
            let options =
                ViewOptions { pattern, limit, order: SortOrder::Name, interval: top::INTERVAL };
            return top::watch(&client, options);
        }
        let conditions = ConditionWatcher::new().settle(&client);
        // One more lock than the limit shows whether the list is complete.
        let mut locks = list(&client, &self.pattern, self.limit.saturating_add(1), &conditions)?;
        let is_truncated = locks.len() > self.limit;
        locks.truncate(self.limit);
        conditions.notes().iter().for_each(|note| print_notice(note));
        if is_truncated {
            let listed = wording::describe_partial_list(self.limit, "lock");
            print_notice(&format!("{listed}; raise --limit, or give a pattern"));
        }
        if self.json {
            for (number, lock) in (1..).zip(&locks) {
                let mut line = as_json(lock, &conditions);
                // A line of its own would break programs that expect a lock in each line.
                if is_truncated && number == locks.len() {
                    line["list_truncated"] = true.into();
                }
                print_json(&line);
            }
            return Ok(0);
        }
        let rows = locks.iter().map(|lock| row(lock, conditions.kept.get(&lock.name)));
        let rows: Vec<_> = [HEADINGS.map(str::to_owned)].into_iter().chain(rows).collect();
        let width =
            |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
        let widths = [0, 1, 2, 3].map(width);
        for [name, holder, since, fence, waiters] in &rows {
            let [a, b, c, d] = widths;
            print(&format!("{name:a$}  {holder:b$}  {since:c$}  {fence:d$}  {waiters}"));
        }
        Ok(0)
    }
}

impl Release {
    pub(crate) fn execute(self) -> Result<u8, Failure> {
        // An ordinary client would create the file, and so hide a wrong path from later commands.
        let is_missing = self.server.is_file_missing()?;
        let client = if is_missing { self.server.observe() } else { self.server.connect() }?;
        if let Some(notice) = store::describe_missing(&client.server()) {
            print_notice(&notice);
        }
        let seen = client.inspect(&self.name)?;
        let forced = match seen.holders.first().filter(|_| !self.force) {
            None => forcing::release(&client, seen)?,
            Some(holder)
                if confirm(&format!("{}. {RELEASE_QUESTION}", describe_holder(holder)))? =>
            {
                forcing::release_shown(&client, &seen, client.inspect(&self.name)?)?
            }
            Some(_) => return Ok(1),
        };
        print(&forced.message());
        Ok(u8::from(matches!(forced, ForceOutcome::Kept(_))))
    }
}

/// Lists the locks that are held, waited for or kept by a transaction, sorted by name.
pub(crate) fn list(
    client: &Client,
    pattern: &str,
    limit: usize,
    conditions: &Conditions,
) -> Result<Vec<Inspection>, Error> {
    let mut locks = client.list(pattern, limit)?;
    for name in conditions.kept.keys().filter(|name| fencelock::matches(pattern, name)) {
        if let Err(place) = locks.binary_search_by(|lock| lock.name.cmp(name)) {
            locks.insert(place, client.inspect(name)?);
        }
    }
    locks.truncate(limit);
    Ok(locks)
}

/// Returns the first live waiters of a lock. The server's `count` includes dead waiters, so it is
/// corrected if the list is complete.
pub(crate) fn live_waiters(
    client: &Client,
    name: &str,
    count: &mut u64,
) -> Result<Vec<Waiter>, Error> {
    let queue = if *count > 0 { client.waiters(name)? } else { Vec::new() };
    if queue.len() < MAX_LISTED_WAITERS {
        *count = queue.len() as u64;
    }
    Ok(queue)
}

fn confirm(question: &str) -> Result<bool, Failure> {
    if !stdin().is_terminal() {
        return Err(Failure::new(
            USAGE,
            "there is no terminal to ask for confirmation; give --force",
        ));
    }
    print_notice(&format!("{question} [y/N]"));
    let mut answer = String::new();
    let read = stdin().read_line(&mut answer);
    Ok(read.is_ok() && matches!(answer.trim(), "y" | "yes" | "Y"))
}

fn seconds(time: Option<Duration>) -> Option<f64> {
    time.map(|time| time.as_secs_f64())
}

fn waiter_as_json(waiter: &Waiter) -> Value {
    json!({"id": waiter.id, "label": waiter.label, "waited": seconds(waiter.waited)})
}

fn as_json(seen: &Inspection, conditions: &Conditions) -> Value {
    let holder = |holder: &Holder| {
        json!({
            "id": holder.id, "label": holder.label, "fence": holder.fence, "slot": holder.slot,
            "foreign": holder.foreign, "ttl": seconds(holder.ttl), "remaining": seconds(holder.remaining),
            "held": seconds(holder.held),
        })
    };
    let holders: Vec<Value> = seen.holders.iter().map(holder).collect();
    let mut lock = json!({"name": seen.name, "holders": holders, "waiters": seen.waiters});
    if wording::may_have_more(&seen.holders) {
        lock["holders_truncated"] = true.into();
    }
    if conditions.missing_store.is_some() {
        lock["store_missing"] = true.into();
    }
    if let Some(Transaction { pid, gid }) = conditions.kept.get(&seen.name) {
        lock["transaction"] = json!({"pid": pid, "gid": gid});
    }
    if let Some(pause) = &conditions.pause {
        lock["pause"] = pause.remaining.as_secs_f64().into();
    }
    lock
}
