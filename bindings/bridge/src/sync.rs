//! The synchronisation primitives of the queues. The crate `conformance/interleavings` replaces
//! them with loom's.

pub(crate) use std::sync::{Condvar, Mutex, MutexGuard};
