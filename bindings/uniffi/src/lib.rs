//! The infrequent calls of Java, Kotlin and Ruby: connecting, building lock options, and
//! inspecting. uniffi generates their side of the interface (`bindings/uniffi/generate`).
//!
//! Acquires and releases use the C functions, which this library also exports, as a call through
//! uniffi takes longer than the server's response. Both interfaces use the same handles.
#![expect(clippy::missing_errors_doc, reason = "the languages' own documentation names them")]
#![expect(clippy::needless_pass_by_value, reason = "what uniffi passes is owned")]
#![expect(clippy::result_large_err, reason = "these calls are infrequent")]

pub mod adoption;
pub mod client;
pub mod error;
pub mod inspection;
pub mod measurements;
pub mod options;
pub mod transaction;
pub mod waking;

uniffi::setup_scaffolding!("fencelock_calls");
