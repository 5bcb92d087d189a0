//! The client.

use fencelock::{ExpirySupport, HeldLocks, Holder, Inspection, TokenAction, blocking};
use fencelock_bridge::Outcome;
use napi::Either;
use napi_derive::napi;

use crate::error::Failure;
use crate::options::{ConnectParts, client_options, millis, number, to_millis};
use crate::port::{NodeOutcome, Port};

/// The connection to one server.
#[napi]
#[derive(Debug)]
pub struct Client {
    pub(crate) inner: blocking::Client,
    port: Port,
    number: u32,
}

/// A client that holds a lock.
#[napi(object)]
#[derive(Debug)]
pub struct HolderParts {
    /// An ID that differs between holders.
    pub id: String,
    /// Whether the holder is a client of another library.
    pub foreign: bool,
    /// The holder's slot.
    pub slot: u32,
    /// The fencing token.
    pub fence: Option<f64>,
    /// The lease's TTL, in ms.
    pub ttl: Option<f64>,
    /// The time until the lease ends if it is not renewed, in ms.
    pub remaining: Option<f64>,
    /// The holder's label.
    pub label: String,
}

/// The holders and waiters of a lock.
#[napi(object)]
#[derive(Debug)]
pub struct InspectionParts {
    /// The lock's name.
    pub name: String,
    /// The holders.
    pub holders: Vec<HolderParts>,
    /// The number of waiters.
    pub waiters: f64,
}

/// The result of a call on several locks by their tokens.
#[napi(object)]
#[derive(Debug)]
pub struct HeldParts {
    /// How many of the locks were held by their tokens. For a call that sets a new expiry, that is
    /// all of them or 0.
    pub count: u32,
    /// For how many ms from the start of the call all of those are held.
    pub valid: f64,
}

#[napi]
impl Client {
    /// Makes a client that connects at its first use.
    #[napi(catch_unwind)]
    pub fn describe(port: &Port, url: String, parts: ConnectParts) -> Either<Client, Failure> {
        let described =
            client_options(port, parts).and_then(|options| blocking::Client::lazy(&url, options));
        match described {
            Ok(inner) => {
                let number = port.register_client(&inner);
                Either::A(Self { inner, port: port.clone(), number })
            }
            Err(error) => Either::B(error.into()),
        }
    }

    /// The server's URL, without password.
    #[napi(getter, catch_unwind)]
    pub fn server(&self) -> String {
        self.inner.server()
    }

    /// The text before every lock's name.
    #[napi(getter, catch_unwind)]
    pub fn prefix(&self) -> String {
        self.inner.prefix().to_owned()
    }

    /// How the backend keeps a lock with a fixed expiry; null if the client can't be used.
    #[napi(getter, catch_unwind, ts_return_type = "'stored' | 'lease' | 'session' | null")]
    pub fn expiry_support(&self) -> Option<&'static str> {
        self.inner.expiry_support().ok().map(|support| match support {
            ExpirySupport::Stored => "stored",
            ExpirySupport::Lease => "lease",
            ExpirySupport::Session => "session",
        })
    }

    /// Connects the client.
    #[napi(catch_unwind)]
    pub fn begin_connect(&self) -> u32 {
        self.port.begin(|number, event_loop| {
            self.inner.begin_connect(event_loop, self.port.outcomes().done_callback(number))
        })
    }

    /// Inspects a lock.
    #[napi(catch_unwind)]
    pub fn begin_inspect(&self, name: String) -> u32 {
        self.port.begin(|number, _| {
            self.inner.begin_inspect(&name, self.port.outcomes().inspect_callback(number))
        })
    }

    /// Lists the locks in use that match a pattern. The outcome is an array of inspections.
    #[napi(catch_unwind)]
    pub fn begin_list(&self, pattern: String, limit: u32) -> u32 {
        self.port.begin(|number, _| {
            let done = self.port.outcomes().list_callback(number);
            self.inner.begin_list(&pattern, limit as usize, done)
        })
    }

    /// Waits until the ID of the lock's first holder differs from `known`, which is empty for a free
    /// lock. Without `known`, any state counts. The outcome is an inspection.
    #[napi(catch_unwind)]
    pub fn begin_await_change(&self, name: String, known: Option<String>) -> u32 {
        self.port.begin(|number, _| {
            let done = self.port.outcomes().inspect_callback(number);
            self.inner.begin_await_change(&name, known.as_deref(), done)
        })
    }

    /// Releases a lock by force. The outcome says whether it was held.
    #[napi(catch_unwind)]
    pub fn begin_force_release(&self, name: String) -> u32 {
        self.port.begin(|number, _| {
            self.inner.begin_force_release(&name, self.port.outcomes().was_held_callback(number))
        })
    }

    /// Acts on a lock if this token holds it. The outcome says for how many ms the lock is held from
    /// the start of the call, or is false if the token does not hold it.
    #[napi(catch_unwind)]
    pub fn begin_token_action(
        &self,
        name: String,
        token: &[u8],
        action: u32,
        time: f64,
        outage: Option<f64>,
    ) -> u32 {
        self.port.begin(|number, event_loop| {
            let (action, outage) = (TokenAction::from_number(action, time)?, outage.map(millis));
            let done = self.port.outcomes().held_for_callback(number);
            self.inner.begin_token_action(event_loop, &name, token, action, outage, done)
        })
    }

    /// As `beginTokenAction` for several locks, each with the token at its index. All of them get a
    /// new expiry, or none. The outcome is a `HeldParts`.
    #[napi(catch_unwind)]
    pub fn begin_token_set_action(
        &self,
        names: Vec<String>,
        tokens: Vec<String>,
        action: u32,
        time: f64,
        outage: Option<f64>,
    ) -> u32 {
        let tokens = tokens.iter().map(String::as_bytes);
        let locks: Vec<_> = names.iter().map(String::as_str).zip(tokens).collect();
        self.port.begin(|number, event_loop| {
            let action = TokenAction::from_number(action, time)?;
            let to_outcome = |held| Outcome::Custom(NodeOutcome::HeldLocks(held));
            let done = self.port.outcomes().callback(number, to_outcome);
            self.inner.begin_token_set_action(event_loop, &locks, action, outage.map(millis), done)
        })
    }

    /// Ends every wait, releases every lease and closes the connections. Holders have `grace` ms to
    /// release their leases first.
    #[napi(catch_unwind)]
    pub fn begin_close(&self, grace: f64) -> u32 {
        self.port.begin_with(|number, _| {
            let done = self.port.outcomes().done_callback(number);
            self.inner.begin_close(millis(grace), move |()| done(Ok(())));
            Ok(None)
        })
    }
}

/// Makes later clients trust these CAs, in PEM, beside the system's.
#[napi(catch_unwind)]
pub(crate) fn add_runtime_cas(texts: Vec<String>) {
    fencelock::add_runtime_cas(texts);
}

impl Drop for Client {
    fn drop(&mut self) {
        self.port.unregister_client(self.number);
    }
}

impl From<Inspection> for InspectionParts {
    fn from(seen: Inspection) -> Self {
        let holders = seen.holders.into_iter().map(HolderParts::from).collect();
        Self { name: seen.name, holders, waiters: number(seen.waiters) }
    }
}

impl From<HeldLocks> for HeldParts {
    fn from(held: HeldLocks) -> Self {
        Self { count: held.count, valid: to_millis(held.valid) }
    }
}

impl From<Holder> for HolderParts {
    fn from(holder: Holder) -> Self {
        Self {
            id: holder.id,
            foreign: holder.foreign,
            slot: holder.slot.into(),
            fence: holder.fence.map(number),
            ttl: holder.ttl.map(to_millis),
            remaining: holder.remaining.map(to_millis),
            label: holder.label,
        }
    }
}
