//! Stand-ins for the types that the included files only pass on.

pub(crate) mod error {
    /// Stands in for the C library's error.
    #[derive(Debug)]
    pub(crate) struct Failure(#[expect(dead_code, reason = "shown if a model fails")] String);

    impl Failure {
        pub(crate) fn invalid(message: impl Into<String>) -> Self {
            Self(message.into())
        }

        pub(crate) fn internal(message: impl Into<String>) -> Self {
            Self(message.into())
        }
    }
}

pub(crate) mod lease {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    /// Stands in for a lease, and counts its drop as a release.
    #[derive(Debug)]
    pub(crate) struct Lease(pub(crate) Arc<AtomicUsize>);

    impl Drop for Lease {
        fn drop(&mut self) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }
}

pub(crate) mod per_process {
    use std::marker::PhantomData;
    use std::sync::Arc;

    /// Stands in for per-process state. It caches nothing, and creates a new value on each call.
    pub(crate) struct PerProcess<T>(PhantomData<fn() -> T>);

    impl<T> PerProcess<T> {
        pub(crate) const fn new() -> Self {
            Self(PhantomData)
        }

        #[expect(clippy::unused_self, reason = "as the one that it stands for")]
        pub(crate) fn get_or_try<E>(&self, make: impl Fn() -> Result<T, E>) -> Result<Arc<T>, E> {
            make().map(Arc::new)
        }
    }
}
