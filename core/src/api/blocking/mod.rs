//! The blocking API, for threads without an async runtime.
//!
//! If the lock is free, an acquire or a release is one round trip that the calling thread makes
//! itself, on its own connection. The engine waits, renews and cleans up. Don't call this API from
//! an async runtime: it blocks the thread.
//!
//! ```
//! # fn main() -> fencelock::Result<()> {
//! let client = fencelock::blocking::Client::connect("memory:")?; // or "redis://host:6379/0"
//! let lease = client.lock("orders").acquire()?;
//! lease.release()?;
//! # Ok(()) }
//! ```

mod client;
mod election;
mod every;
mod lease;
mod leases;
mod lock;
mod once;
mod several;

pub use self::client::Client;
pub use self::election::{Election, LeaderWatch};
pub use self::every::Every;
pub use self::lease::Lease;
pub use self::lock::Lock;
pub use self::once::Once;
pub use self::several::Locks;
pub use leases::Leases;
