//! fencelock for C: thin functions over the blocking API, and over its completions for event
//! loops. All lock logic is in the core.
//!
//! The doc comments of the exports become the generated header, `include/fencelock.h`. The
//! conventions are at its top, and come from `cbindgen.toml`.
#![expect(unsafe_code, reason = "this is the boundary to C")]
#![expect(non_camel_case_types, reason = "C's names")]
#![expect(clippy::missing_safety_doc, reason = "the header's top says what pointers must be")]

pub mod adoption;
mod boundary;
pub mod buffer;
pub mod callbacks;
pub mod cancel;
mod carried;
pub mod client;
pub mod client_options;
pub mod codes;
pub mod credential_source;
pub mod credentials;
pub mod error;
pub mod events;
pub mod fenced;
pub mod fenced_file;
pub mod fields;
mod handle;
pub mod inspection;
pub mod leader_watch;
pub mod lease;
pub mod lease_set;
pub mod listing;
pub mod lock;
mod lock_list;
pub mod log;
pub mod losses;
pub mod measurements;
pub mod options;
pub mod owner_token;
pub mod packed_call;
mod queue;
pub mod script_call;
pub mod shared;
mod sync;
pub mod threads;
pub mod version;
