//! `run` on Windows. `parent_handle.rs`, `parent.rs` and `system.rs` replace the Unix files of the same
//! names, and use the modules below.

pub(super) mod job;
pub(super) mod program;
