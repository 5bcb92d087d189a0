//! The client's locking logic, without threads, sockets or clocks. Each module takes the time as an
//! argument and returns what to do. `machine` combines them. `client` executes the
//! machine's actions, and the model checker runs the same code.

pub(crate) mod attempt;
pub(crate) mod done_markers;
pub(crate) mod group;
pub(crate) mod lease_schedule;
pub(crate) mod lease_state;
pub(crate) mod linger_table;
pub(crate) mod listing;
pub(crate) mod lock_order;
pub(crate) mod machine;
pub(crate) mod outages;
pub(crate) mod periodic;
pub(crate) mod priority;
pub(crate) mod release;
pub(crate) mod replica_tries;
pub(crate) mod timeouts;
#[cfg(not(target_family = "wasm"))]
pub(crate) mod transactions;
pub(crate) mod urgency;
mod wait_index;
pub(crate) mod wait_table;
pub(crate) mod waiter;
pub(crate) mod warnings;
