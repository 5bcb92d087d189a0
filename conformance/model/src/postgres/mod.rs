//! Models the Postgres backend's recovery after a crash or a fail-over: no new lease is granted for
//! one TTL (the pause), and holders reclaim their leases. PL/pgSQL can't run here, so `server.rs`
//! restates what the functions in `core/src/protocol/postgres/sql` do to one lock. Timers count down,
//! so each setting has finitely many states, and all of them are searched.
//!
//! The model makes four assumptions, and [`limits`] shows what breaks without each:
//!
//! - After a fail-over, no client reaches the old primary.
//! - If a fail-over loses a lease that is longer than the pause, its holder claims it back within the pause.
//! - The new server's clock is not behind by more than the pause.
//! - A message about a grant does not arrive after the response to a later request.

mod client;
mod flaw;
mod rules;
mod search;
mod server;
mod setting;
mod suite;
mod tables;
mod world;

pub use flaw::{Control, bugs, limits};
pub use rules::Rule;
pub use search::Report;
pub use setting::Setting;
pub use suite::{long, short};
