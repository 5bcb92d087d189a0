//! What a client remembers of each lock. It saves requests and times a holder's silence; every
//! write tests what it relies on, so none of it has to be current.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Leases;
use super::api::{Call, Reply, Verb};
use super::denials::Run;
use super::errors::refusal;
use super::holder_watch::HolderWatch;
use super::names::object_name;
use super::record::{Place, Record, is_later};
use super::takeover::Times;
use super::watch::Watch;
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::sync::{Mutex, MutexGuard};
use crate::base::token::Token;
use crate::protocol::tasks::{now, signal};
use crate::protocol::{Scope, Signal};

/// How many unused locks are remembered at least.
const REMEMBERED: usize = 256;

#[derive(Debug)]
pub(super) struct Locks {
    prefix: String,
    table: Mutex<Table>,
}

#[derive(Debug, Default)]
struct Table {
    all: BTreeMap<Arc<str>, Arc<Lock>>,
    /// The count at which the unused locks are forgotten.
    limit: usize,
}

#[derive(Debug)]
pub(super) struct Lock {
    /// The name that callers use.
    pub(super) name: Arc<str>,
    /// The name with the client's prefix.
    pub(super) full_name: String,
    /// The name of the Lease.
    pub(super) object: String,
    /// Held during each change but a renewal. It is fair, so changes keep their order.
    pub(super) order: Arc<tokio::sync::Mutex<()>>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) view: Option<View>,
    pub(super) holding: Option<Holding>,
    /// The ids of the claims whose withdrawal has not run yet. The value is true if an earlier
    /// withdrawal has already removed the claim.
    pub(super) leaving: BTreeMap<String, bool>,
    pub(super) watch: Option<Watch>,
    /// Since when a watch has owed an event: it has begun, or a response has shown a change.
    pub(super) unreported_since: Option<Moment>,
    pub(super) holder_watch: Option<HolderWatch>,
    /// The denials of each verb on the Lease since that verb was last permitted.
    denials: BTreeMap<Verb, Run>,
}

/// The latest known state of a Lease.
#[derive(Clone, Debug)]
pub(super) struct View {
    /// `None` if the Lease does not exist.
    pub(super) record: Option<Arc<Record>>,
    /// The last known `resourceVersion`, also of a deleted Lease.
    pub(super) version: String,
    /// When the record's `Spec` was first seen. The server had stored it before.
    since: Moment,
    /// When each waiter of the record was first seen, by its id.
    joined: Arc<BTreeMap<String, Moment>>,
    /// When the server last reported the record.
    pub(super) seen: Moment,
    /// False if a change may have been missed.
    pub(super) is_trusted: bool,
}

/// The lease that this client was last granted.
#[derive(Clone, Debug)]
pub(super) struct Holding {
    pub(super) token: Token,
    /// The `holderIdentity`.
    pub(super) identity: String,
    /// A lower bound for `leaseDurationSeconds`.
    pub(super) seconds: u64,
    /// The latest `renewTime` that was sent or seen.
    pub(super) renewed: Duration,
    /// When the lease has ended, unless it is renewed.
    pub(super) until: Moment,
    /// Whether a release of the lease has begun.
    pub(super) is_releasing: bool,
}

impl Locks {
    pub(super) fn new(prefix: String) -> Self {
        Self { prefix, table: Mutex::default() }
    }

    pub(super) fn get(&self, name: &Arc<str>) -> Arc<Lock> {
        let Table { all, limit } = &mut *self.table.lock();
        if let Some(lock) = all.get(name) {
            return lock.clone();
        }
        if all.len() >= *limit {
            all.retain(|_, lock| Arc::strong_count(lock) > 1 || lock.state().is_held());
            *limit = 2 * all.len() + REMEMBERED;
        }
        let full_name = format!("{}{name}", self.prefix);
        let (object, order, state) = (object_name(&full_name), Arc::default(), Mutex::default());
        let lock = Arc::new(Lock { name: name.clone(), full_name, object, order, state });
        all.insert(name.clone(), lock.clone());
        lock
    }

    /// Returns the remembered lock that has this name with the client's prefix.
    pub(super) fn find(&self, full_name: &str) -> Option<Arc<Lock>> {
        self.table.lock().all.get(full_name.strip_prefix(&self.prefix)?).cloned()
    }

    /// Returns the remembered locks whose state matches.
    pub(super) fn filter(&self, matches: impl Fn(&mut State) -> bool) -> Vec<Arc<Lock>> {
        self.table.lock().all.values().filter(|lock| matches(&mut lock.state())).cloned().collect()
    }
}

impl State {
    pub(super) fn is_held(&self) -> bool {
        self.holding.as_ref().is_some_and(|own| own.until > now())
    }

    /// Notes a denial, and returns whether it may still pass.
    fn note_denial(&mut self, verb: Verb) -> bool {
        let run = Run::after(self.denials.get(&verb).copied(), now());
        self.denials.insert(verb, run);
        run.may_pass()
    }

    /// Makes the next decision begin with a read.
    pub(super) fn distrust(&mut self) {
        if let Some(view) = &mut self.view {
            view.is_trusted = false;
        }
    }
}

impl Lock {
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub(super) fn view(&self) -> Option<View> {
        self.state().view.clone()
    }

    /// Has the waiters poll.
    pub(super) fn wake(&self) {
        signal(Signal::Poll(Scope::Lock(self.name.to_string())));
    }

    /// Notes the state of the Lease from the response to a request that was sent at `sent`, or
    /// without `sent` from a watch. `version` is `None` for a 404.
    pub(super) fn observe(
        &self,
        record: Option<Arc<Record>>,
        version: Option<&str>,
        sent: Option<Moment>,
    ) {
        let mut state = self.state();
        if sent.is_none() {
            state.unreported_since = None;
        }
        state.check_holder_watch(record.as_deref(), version, sent);
        let old = state.view.as_ref();
        // Responses and events overtake each other. A request that was sent after the last report
        // is believed in any case, as a restore of etcd lowers the versions.
        let is_outdated = old.zip(version).is_some_and(|(old, version)| match sent {
            Some(sent) => sent <= old.seen && is_later(&old.version, version),
            None => !is_later(version, &old.version),
        });
        if is_outdated {
            return;
        }
        // A 404 has no version, so it may be older than what was reported since its request.
        let is_trusted = version.is_some()
            || old.is_none_or(|old| old.record.is_none() || sent >= Some(old.seen));
        let spec = |record: &Option<Arc<Record>>| record.as_ref().map(|record| record.spec.clone());
        let unchanged = old.filter(|old| spec(&old.record) == spec(&record));
        let since = unchanged.map_or_else(now, |old| old.since);
        let version = version.or(old.map(|old| &*old.version)).unwrap_or_default().to_owned();
        let has_changed = unchanged.is_none_or(|old| old.version != version);
        let first_seen = |id: &str| old.and_then(|old| old.joined.get(id).copied());
        let queue = record.iter().flat_map(|record| &record.queue);
        let joined = queue.map(|at| (at.id.clone(), first_seen(&at.id).unwrap_or_else(now)));
        let joined = Arc::new(joined.collect());
        state.view = Some(View { record, version, since, joined, seen: now(), is_trusted });
        if has_changed && sent.is_some() {
            state.unreported_since.get_or_insert_with(now);
        }
        if has_changed && state.watch.is_some() {
            self.wake();
        }
    }
}

/// The outcome of a request about one Lease.
#[derive(Debug)]
pub(super) enum Outcome {
    /// The Lease after the request, and a moment before the request was sent.
    Done(Arc<Record>, Moment),
    /// The Lease does not exist, or a test has failed.
    Refused,
    /// The server gave up, as others changed or created the Lease at the same time.
    Conflict,
}

impl Leases {
    pub(super) fn times(&self, view: &View) -> Times {
        Times { unchanged: now().since(view.since), server: self.api.time() }
    }

    /// The times for a claim behind the waiters `ahead`. Each of them may have seen the `Spec` only
    /// when it joined. If the claim counted from an earlier moment, it would pass that waiter.
    pub(super) fn times_behind(&self, view: &View, ahead: &[Place]) -> Times {
        let joined = ahead.iter().filter_map(|place| view.joined.get(&place.id).copied());
        Times { unchanged: now().since(joined.fold(view.since, Moment::max)), ..self.times(view) }
    }

    pub(super) fn path_of(&self, object: &str) -> String {
        format!("{}/{object}", self.api.leases)
    }

    /// Reads a lock's Lease from the server.
    pub(super) async fn read(&self, lock: &Lock, deadline: Moment) -> Result<View> {
        let call = Call::new(Verb::Get, &self.path_of(&lock.object), None);
        self.send(lock, &call, deadline).await?;
        lock.view().ok_or_else(super::errors::garbled)
    }

    /// Builds the request for a patch.
    pub(super) fn patch(&self, lock: &Lock, body: serde_json::Value) -> Call {
        // The server stamps each manager's last change. A change of the queue must not look like a
        // renewal, so merge patches have another manager.
        let manager = if body.is_array() { "fencelock" } else { "fencelock-queue" };
        let path = format!("{}?fieldManager={manager}", self.path_of(&lock.object));
        Call::new(Verb::Patch, &path, Some(body))
    }

    /// Makes a denial retryable for a while, if this client has had any permission on Leases.
    fn judge(&self, lock: &Lock, verb: Verb, error: Error) -> Error {
        let may_pass = error.kind() == ErrorKind::Denied
            && self.was_permitted.load(Ordering::Relaxed)
            && lock.state().note_denial(verb);
        if may_pass { error.retryable() } else { error }
    }

    /// Sends a request about a lock's Lease, and notes what the response says about it.
    pub(super) async fn send(&self, lock: &Lock, call: &Call, deadline: Moment) -> Result<Outcome> {
        let reply = self.api.call(call, deadline).await;
        self.is_failing.store(reply.is_err(), Ordering::Relaxed);
        let Reply { status, ref body, sent, .. } =
            reply.map_err(|error| self.judge(lock, call.verb, error))?;
        self.was_permitted.store(true, Ordering::Relaxed);
        lock.state().denials.remove(&call.verb);
        match status {
            200..300 => {
                let record = Arc::new(Record::parse(body)?);
                lock.observe(Some(record.clone()), Some(&record.version), Some(sent));
                Ok(Outcome::Done(record, sent))
            }
            404 if call.verb != Verb::Create => {
                lock.observe(None, None, Some(sent));
                Ok(Outcome::Refused)
            }
            409 if call.verb != Verb::Get => Ok(Outcome::Conflict),
            // With `causes`, the new state was invalid.
            422 if call.verb == Verb::Patch && body["details"]["causes"].is_null() => {
                lock.state().distrust();
                Ok(Outcome::Refused)
            }
            _ => Err(refusal(status, body)),
        }
    }
}
