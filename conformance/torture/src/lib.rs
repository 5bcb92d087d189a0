//! The torture test: many processes in all languages share one backend under random faults, and a
//! checker verifies their claims from the log (`conformance/torture/README.md`).

pub mod check;
pub mod event;
pub mod kind;
pub mod log;
pub mod nemesis;
pub mod records;
pub mod report;
pub mod run;
pub mod seat;
pub mod store;
pub mod worker;

mod faults;
mod final_checks;
mod observer;
