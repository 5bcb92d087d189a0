//! What is hard to get right, decided without threads, sockets and clocks: each part is given the time, and says what is
//! to be done. `machine` puts them together; `session` and `portable` do what it says, and the model checker runs it as shipped.

pub(crate) mod attempt;
pub(crate) mod lease_schedule;
pub(crate) mod lease_state;
pub(crate) mod linger_table;
pub(crate) mod machine;
pub(crate) mod marks;
pub(crate) mod order;
pub(crate) mod release;
pub(crate) mod replica_tries;
pub(crate) mod wait_table;
pub(crate) mod waiter;
pub(crate) mod warnings;
