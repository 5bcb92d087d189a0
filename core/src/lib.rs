//! Distributed locks on Redis, Valkey, PostgreSQL, `ZooKeeper` and Kubernetes, or on one machine
//! without a server.
//!
//! Each lock comes with a **fencing token**, a number that only grows, so that a database can
//! reject a late write. Waiters are served first come, first served. A lease is renewed in the
//! background, and its holder is notified when it is lost.
//!
//! # The first lock
//!
//! ```
//! #[tokio::main(flavor = "current_thread")]
//! async fn main() -> fencelock::Result<()> {
//!     let client = fencelock::Client::connect("memory:").await?; // later "redis://host:6379/0"
//!     let lease = client.lock("invoice-17").acquire().await?;
//!     println!("writing under fence {}", lease.fence());
//!     lease.release().await
//! }
//! ```
//!
//! | URL | excludes |
//! |---|---|
//! | `redis://host:6379/0`, `rediss://…` with TLS, `redis+unix:///path` | all that use this server |
//! | `postgres://user@host:5432/database` | all that use this database |
//! | `zookeeper://h1,h2,h3/path` | all that use this ensemble |
//! | `kubernetes:` in a pod, `kubernetes://host:6443/namespace` | all that use this namespace |
//! | `file:PATH` | all processes of this machine |
//! | `memory:` | this process |
//!
//! [`Client::connect_env`] reads the URL from `FENCELOCK_URL`. Threads have the same API in
//! [`blocking`], without `await`.
//!
//! # Waiting for a limited time
//!
//! ```
//! # use std::time::Duration;
//! # async fn example(client: fencelock::Client) -> fencelock::Result<()> {
//! let lock = client.lock("invoice-17").ttl(Duration::from_secs(30));
//! let lease = lock.acquire().timeout(Duration::from_secs(5)).await?; // AcquireTimeout after 5 s
//! lease.release().await?;
//! if let Some(lease) = lock.try_acquire().await? {
//!     lease.release().await?; // it was free
//! }
//! # Ok(()) }
//! ```
//!
//! [`ttl`](Lock::ttl) does not limit your work, as the lease is renewed. It is the time for which
//! the lock stays taken after a crash. [`max_hold`](Lock::max_hold) limits the work.
//!
//! # Work that stops when the lock is lost
//!
//! [`Lock::with`] acquires the lock, runs an async closure, and releases the lock. If the lease is
//! lost meanwhile, the closure's future is dropped, and you get the error.
//!
//! ```
//! # async fn example(client: fencelock::Client) -> fencelock::Result<()> {
//! let lock = client.lock("invoice-17");
//! let total = lock
//!     .with(async |lease| Ok::<_, fencelock::Error>(add_up(lease.fence()).await))
//!     .await?;
//! # println!("{total}"); Ok(()) }
//! # async fn add_up(fence: u64) -> u64 { fence }
//! ```
//!
//! With a [`Lease`], [`Lease::guard`] does the same for any future. [`Lease::lost`] is the event
//! alone, for a `select!`. [`Lease::check`] tests the lease between two steps of the work.
//!
//! # Errors
//!
//! An [`Error`] says what happened, to which lock, and what to do. Programs match on its
//! [`kind`](Error::kind).
//!
//! ```
//! # use fencelock::ErrorKind;
//! # use std::time::Duration;
//! # async fn example(lock: fencelock::Lock) -> fencelock::Result<()> {
//! match lock.acquire().timeout(Duration::from_secs(1)).await {
//!     Ok(lease) => lease.release().await,
//!     Err(error) if error.kind() == ErrorKind::AcquireTimeout => Ok(println!("busy: {error}")),
//!     Err(error) => Err(error), // no server, no permission, …
//! }
//! # }
//! ```
//!
//! # Testing
//!
//! Code that gets a [`Client`] needs no server in its tests: `memory:` is a store for the process.
//! A [`prefix`](ClientOptions::prefix) separates tests that run at the same time.
//! [`Client::force_release`] simulates the loss of a lease.
//!
//! ```
//! # use fencelock::{Client, ClientOptions, LossReason};
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> fencelock::Result<()> {
//! let client = Client::connect_with("memory:", ClientOptions::new().prefix("test-1:")).await?;
//! let lease = client.lock("invoice-17").acquire().await?;
//! let work = lease.guard(std::future::pending::<()>());
//! client.force_release("invoice-17").await?;
//! assert_eq!(work.await.unwrap_err().loss(), Some(LossReason::Refused));
//! # Ok(()) }
//! ```
//!
//! # The promise
//!
//! A lock is held as a **lease**. While [`Lease::is_held`] is true and the backend's stated
//! assumptions hold, no other client holds the lock.
//!
//! A process can be paused between that check and its write, and no lock can prevent that. Where
//! correctness matters, pass [`Lease::fence`] to the resource, and let it reject smaller numbers.
//!
//! The lease turns *lost* at its deadline at the latest, and never comes back. The holder is
//! notified before another client can get the lock. The exceptions are a deleted key, a forced
//! release, a fail-over that lost writes, and a step of the server's clock.
//!
//! A release is idempotent and best-effort. After a crash, the next waiter gets the lock when the
//! lease ends. Waiters are served first come, first served. Locks are not reentrant.
//!
//! # Logs, traces and metrics
//!
//! fencelock logs through the `tracing` crate. Lost leases, failed renewals and long holds are
//! warnings. Neither passwords nor owner tokens are logged. Each acquire has a span
//! `fencelock.acquire` at the level info. [`measurements`] has the metrics.

// The items that the model checker uses are `pub` in private modules, and `model` re-exports them.
#![cfg_attr(not(feature = "model"), expect(unreachable_pub, reason = "see `model`"))]
// Some items of the common modules are used only by the embedded store.
#![cfg_attr(
    not(feature = "embedded"),
    expect(unused_imports, reason = "the feature `embedded` uses it")
)]
// Some items are used only by the PostgreSQL backend, or only by the native engine.
#![cfg_attr(
    not(any(feature = "postgres", target_family = "wasm")),
    expect(dead_code, reason = "the feature `postgres` uses it")
)]
#![cfg_attr(target_family = "wasm", expect(dead_code, reason = "the engine uses it"))]

// The layers, as `ARCHITECTURE.md` describes them. `scripts/lint/layers.py` checks that each uses
// only the layers below it.
mod api;
mod base;
mod client;
mod decisions;
#[cfg(not(target_family = "wasm"))]
#[cfg_attr(not(feature = "embedded"), path = "embedded/disabled.rs")]
mod embedded;
mod internal;
#[cfg(not(target_family = "wasm"))]
mod native;
#[doc(hidden)]
pub mod portable;
#[cfg(not(target_family = "wasm"))]
mod process;
mod protocol;

pub use api::fenced;
#[cfg(all(feature = "redis", not(target_family = "wasm")))]
pub use api::redis_clients::url_of;
#[cfg(not(target_family = "wasm"))]
pub use api::{
    blocking,
    client::Client,
    election::{Election, LeaderWatch},
    every::Every,
    fenced_file::FencedFile,
    lease::Lease,
    leases::Leases,
    lock::{Acquire, Lock, TryAcquire},
    measurements,
    once::Once,
    several::{AcquireAll, Locks},
};
pub use base::credentials::Credentials;
pub use base::detached::detached_name;
pub use base::error::{Error, ErrorDetail, ErrorKind, LossReason, Result};
#[doc(hidden)]
pub use base::expiry::{Expiry, ExpirySupport, StoredToken, TokenAction};
#[doc(hidden)]
pub use base::log_forwarder;
pub use base::options::{ClientOptions, DEFAULT_TTL, MAX_NAME_BYTES, MAX_TTL, MIN_TTL};
#[doc(hidden)]
pub use base::options::{LockSettings, OptionValue};
#[doc(hidden)]
pub use base::shown_names::has_password;
#[doc(hidden)]
pub use base::time_text::parse_time;
pub use base::tls::{Pem, TlsVersion};
pub use base::url::{URL_VARIABLE, resolve_url};
#[doc(hidden)]
pub use client::{HeldLocks, SetEnd};
#[cfg(all(feature = "postgres", not(target_family = "wasm")))]
pub use protocol::postgres::schema::postgres_schema;
#[cfg(not(target_family = "wasm"))]
pub use protocol::{Holder, Inspection, Waiter};

#[cfg(all(feature = "embedded", unix))]
#[doc(hidden)]
pub use embedded::lifetime_lock::hand_down_life;
#[cfg(feature = "model")]
#[doc(hidden)]
pub use internal::model;
#[cfg(not(target_family = "wasm"))]
#[doc(hidden)]
pub use {
    api::lease_set::{LeaseSet, LossWatch},
    api::transaction::Transaction,
    decisions::done_markers::mark_of,
    decisions::listing::matches,
    decisions::periodic::{LastSuccess, periodic_marker_of},
    internal::completion,
    native::ForgottenLease,
    native::net::runtime_cas::add_runtime_cas,
    process::descriptor::RawFd as Descriptor,
    process::event_loop::EventLoop,
    process::exit::{close_at_end, is_ending as process_is_ending, run_without_program_code},
    process::fork::generation as fork_generation,
    process::per_process::PerProcess,
    process::signals::{SignalMask, forward_raised_signals, without_sigpipe},
    process::system::without_cancellation,
    process::threads::spawn_thread,
    protocol::redis::eviction::{Eviction, Hazard, eviction, eviction_remedy, hazard},
};

// The examples in the manual run as doctests.
#[cfg(doctest)]
#[doc = include_str!("../../docs/languages/rust.md")]
struct ManualDoctests;

/// The time after which a unit test counts as hung.
#[cfg(test)]
const HANG_LIMIT: std::time::Duration = std::time::Duration::from_secs(60);
