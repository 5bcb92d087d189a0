//! The stores in the memory of one process, and the signals that their clients have yet to take.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use rustc_hash::{FxHashMap, FxHashSet};

use super::maps::Maps;
use crate::base::clock::Moment;
use crate::base::error::{Error, LossReason, Result};
use crate::base::sync::Mutex;
use crate::protocol::ledger::{Client, HolderRecord, Ledger, Transactions, micros};
use crate::protocol::{Request, Response, Signal};

/// The stores that clients share by name. All these clients must read the same boot clock.
#[derive(Debug)]
pub(crate) struct Stores {
    /// Returns the Unix time, from which fencing tokens are derived.
    unix_time: fn() -> Duration,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    by_name: FxHashMap<String, Store>,
    /// The greatest fence of the stores that have ended. New stores continue above it, which a
    /// coarse or wrong clock would not guarantee.
    last_fence: Option<i64>,
}

#[derive(Debug)]
struct Store {
    maps: Maps,
    /// The time of the last transaction. A client reads the clock before it locks the store, so
    /// its time may be earlier.
    now: Moment,
    members: FxHashMap<String, Member>,
}

/// A client that has made a request, and has not left.
#[derive(Debug)]
struct Member {
    client: Arc<Client>,
    waker: Waker,
    signals: VecDeque<Signal>,
}

/// Exclusive access to a store, for the duration of one request.
struct Access<'a> {
    store: &'a mut Store,
    micros: u64,
    /// The wakers of the clients that got a signal.
    woken: Vec<Waker>,
}

impl Stores {
    pub(crate) fn new(unix_time: fn() -> Duration) -> Self {
        Self { unix_time, state: Mutex::default() }
    }

    /// Serves a request. The client joins the store with its first one, and creates the store if
    /// it is the only client.
    pub(super) fn serve(
        &self,
        name: &str,
        client: &Arc<Client>,
        waker: &Waker,
        request: &Request,
        now: Moment,
    ) -> Result<Response> {
        let micros = micros((self.unix_time)());
        let mut state = self.state.lock();
        let maps = Maps::after(state.last_fence);
        let new_store = Store { maps, now, members: FxHashMap::default() };
        let store = state.by_name.entry(name.to_owned()).or_insert(new_store);
        if !store.members.contains_key(&client.id) {
            let (client, waker) = (client.clone(), waker.clone());
            let member = Member { client, waker, signals: VecDeque::new() };
            store.members.insert(member.client.id.clone(), member);
        }
        store.now = store.now.max(now);
        let mut access = Access { store, micros, woken: Vec::new() };
        let response = client.serve(&mut access, request);
        let woken = access.woken;
        drop(state);
        woken.into_iter().for_each(Waker::wake);
        response
    }

    pub(super) fn take_signal(&self, name: &str, client: &Client) -> Option<Signal> {
        self.state.lock().by_name.get_mut(name)?.members.get_mut(&client.id)?.signals.pop_front()
    }

    /// Removes a client from a store. The store ends with its last client.
    pub(super) fn leave(&self, name: &str, client: &Client) {
        let mut state = self.state.lock();
        let Some(store) = state.by_name.get_mut(name) else { return };
        let member = store.members.remove(&client.id);
        if store.members.is_empty() {
            state.last_fence = store.maps.last_fence.max(state.last_fence);
            state.by_name.remove(name);
        }
        // Dropping a waker runs the host's code, which must find the stores unlocked.
        drop(state);
        drop(member);
    }
}

impl Member {
    fn push(&mut self, signal: Signal, woken: &mut Vec<Waker>) {
        // A client takes all its signals when it is woken.
        if self.signals.is_empty() {
            woken.push(self.waker.clone());
        }
        self.signals.push_back(signal);
    }
}

impl Transactions for Access<'_> {
    type Error = Error;

    fn now(&self) -> Moment {
        self.store.now
    }

    fn transact<T>(
        &mut self,
        work: impl Fn(&mut Ledger<'_, Error>, &str) -> Result<T>,
    ) -> Result<T> {
        let (Store { maps, now, members }, dead) = (&mut *self.store, FxHashSet::default());
        let mut ledger = Ledger::new(maps, now.nanos(), self.micros, &dead);
        // Nothing is rolled back after an error, so the grants before it stand.
        let result = work(&mut ledger, "");
        for grant in ledger.granted {
            if let Some(member) = members.get_mut(&grant.client) {
                member.push(member.client.signal(&grant), &mut self.woken);
            }
        }
        result
    }

    /// Notifies every client, as a lease does not record which client holds it.
    fn notify_ended(&mut self, holder: &HolderRecord) {
        for member in self.store.members.values_mut() {
            let ended = Signal::Ended { token: holder.token, reason: LossReason::Refused };
            member.push(ended, &mut self.woken);
        }
    }
}
