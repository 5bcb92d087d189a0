//! The rows of `sql/tables.sql`. Moments are µs since 1970 on the server's clock, and TTLs are ms.
//!
//! The table `shortcut` is left out, as it only makes scans cheaper.

use std::collections::BTreeMap;
use std::rc::Rc;

/// A value of the type `text`, which is cheap to copy with its table.
pub(super) type Text = Rc<str>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Lock {
    pub(super) name: Text,
    pub(super) fence: i64,
    pub(super) token: Option<Text>,
    pub(super) until: i64,
    pub(super) ttl: i64,
    pub(super) label: Text,
    pub(super) waiting: i64,
    pub(super) head: i64,
    pub(super) last: i64,
    pub(super) sharing: i64,
    pub(super) low: i64,
    pub(super) reading: bool,
    pub(super) forced: i64,
    pub(super) confirmed: i64,
}

impl Lock {
    pub(super) fn has_token(&self, token: &str) -> bool {
        self.token.as_deref() == Some(token)
    }

    /// Whether the lock has an exclusive lease that lasts.
    pub(super) fn is_held(&self, now: i64) -> bool {
        self.token.is_some() && self.until > now
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Sharer {
    pub(super) name: Text,
    pub(super) fence: i64,
    pub(super) token: Text,
    pub(super) slot: i64,
    pub(super) until: i64,
    pub(super) ttl: i64,
    pub(super) label: Text,
    pub(super) confirmed: i64,
}

/// The fields begin with the primary key, so that waiters sort in the order of their queue.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Waiter {
    pub(super) name: Text,
    pub(super) ticket: i64,
    pub(super) token: Text,
    pub(super) ttl: i64,
    pub(super) client: Text,
    pub(super) label: Text,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Client {
    pub(super) heard: i64,
    pub(super) push: bool,
    pub(super) pid: u32,
}

/// The row of the unlogged table `boot`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Boot {
    pub(super) opens: i64,
    pub(super) marked: i64,
    pub(super) longest: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Used {
    pub(super) until: i64,
    pub(super) longest: i64,
    pub(super) timeline: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Tidying {
    pub(super) due: i64,
    pub(super) floor: i64,
}

/// The logged tables, of which a crash or a fail-over leaves an earlier state. Each is in the order
/// of its primary key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tables {
    pub(super) locks: BTreeMap<Text, Lock>,
    pub(super) sharers: Vec<Sharer>,
    pub(super) waiters: Vec<Waiter>,
    pub(super) clients: BTreeMap<Text, Client>,
    pub(super) used: Option<Used>,
    pub(super) tidying: Option<Tidying>,
}

/// A lease of either kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Lease<'a> {
    pub(super) name: &'a str,
    pub(super) fence: i64,
    pub(super) until: i64,
}

impl Tables {
    pub(super) fn sharer(&mut self, token: &str) -> Option<&mut Sharer> {
        self.sharers.iter_mut().find(|sharer| *sharer.token == *token)
    }

    pub(super) fn waiter(&mut self, token: &str) -> Option<&mut Waiter> {
        self.waiters.iter_mut().find(|waiter| *waiter.token == *token)
    }

    /// Deletes a waiter, and returns the number of deleted rows.
    pub(super) fn delete_waiter(&mut self, token: &str) -> i64 {
        let at = self.waiters.iter().position(|waiter| *waiter.token == *token);
        at.map(|at| self.waiters.remove(at)).is_some().into()
    }

    /// The leases that last beyond a moment.
    pub(super) fn leases(&self, after: i64) -> impl Iterator<Item = Lease<'_>> {
        let owners = self.locks.values().filter(|lock| lock.token.is_some());
        let owners =
            owners.map(|one| Lease { name: &one.name, fence: one.fence, until: one.until });
        let sharers = self.sharers.iter();
        let sharers =
            sharers.map(|one| Lease { name: &one.name, fence: one.fence, until: one.until });
        owners.chain(sharers).filter(move |lease| lease.until > after)
    }

    /// Returns a line for each row: the table's name and the columns, apart from process ids.
    pub(super) fn dump(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for lock in self.locks.values() {
            let Lock { name, fence, until, ttl, label, waiting, head, last, .. } = lock;
            let Lock { sharing, low, reading, forced, confirmed, .. } = lock;
            let token = lock.token.as_deref().unwrap_or("-");
            lines.push(format!(
                "lock {name} {fence} {token} {until} {ttl} {label} {waiting} {head} {last} \
                 {sharing} {low} {reading} {forced} {confirmed}"
            ));
        }
        for Sharer { name, fence, token, slot, until, ttl, label, confirmed } in &self.sharers {
            let line = format!("sharer {name} {fence} {token} {slot} {until} {ttl} {label}");
            lines.push(format!("{line} {confirmed}"));
        }
        for Waiter { name, ticket, token, ttl, client, label } in &self.waiters {
            lines.push(format!("waiter {name} {ticket} {token} {ttl} {client} {label}"));
        }
        for (id, Client { heard, push, .. }) in &self.clients {
            lines.push(format!("client {id} {heard} {push}"));
        }
        lines.extend(
            self.used.map(|it| format!("used {} {} {}", it.until, it.longest, it.timeline)),
        );
        lines.extend(self.tidying.map(|it| format!("tidying {} {}", it.due, it.floor)));
        lines
    }
}
