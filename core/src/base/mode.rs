//! How a lock is held.

/// How a lock is to be held.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Mode {
    /// The lock has at most one holder.
    Exclusive,
    /// By any number of readers.
    Shared,
    /// By this many holders at a time, each with a slot of its own.
    Slots(u16),
}
