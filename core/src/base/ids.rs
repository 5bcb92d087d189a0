//! The ids that the layers pass to each other.

pub(crate) type CallId = u32;
pub(crate) type LeaseId = u32;
pub(crate) type ListenerId = u32;
pub(crate) type LoopId = u64;
