//! Marks the states that only a bug can cause.

/// Panics in a debug build, and so in every test. A release build runs the fallback that follows, as
/// a panic would end the renewals of all leases. The argument says what has gone wrong.
macro_rules! impossible {
    ($($problem:tt)+) => {
        debug_assert!(false, $($problem)+)
    };
}
pub(crate) use impossible;
