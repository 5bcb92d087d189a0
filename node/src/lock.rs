//! A lock: its name and options.

use std::borrow::Cow;

use fencelock::{LockSettings, OptionValue, blocking};
use napi::Either;
use napi::bindgen_prelude::{ClassInstance, Either3, Uint8Array};
use napi_derive::napi;

use crate::client::Client;
use crate::error::{Failure, or_failure};
use crate::options::millis;
use crate::port::Port;

/// Returns the name of the lock whose lease was detached as this text.
#[napi(catch_unwind)]
pub(crate) fn detached_name(text: String) -> Either<String, Failure> {
    or_failure(fencelock::detached_name(&text))
}

/// A lock's name and options.
#[napi]
#[derive(Debug)]
pub struct Lock {
    inner: blocking::Lock,
    port: Port,
}

#[napi]
impl Lock {
    /// Creates a lock, and validates its options, which go by the engine's names. Times are in ms.
    #[napi(catch_unwind)]
    pub fn describe(
        port: &Port,
        client: &Client,
        name: String,
        options: Vec<(String, Either3<f64, String, Uint8Array>)>,
    ) -> Either<Lock, Failure> {
        let mut settings = LockSettings::default();
        for (option, value) in &options {
            let value = match value {
                Either3::A(number) => OptionValue::Number(*number),
                Either3::B(text) => OptionValue::Bytes(text.as_bytes()),
                Either3::C(bytes) => OptionValue::Bytes(bytes),
            };
            if let Err(error) = settings.set(option, value) {
                return Either::B(error.into());
            }
        }
        Self::checked(client.inner.lock(name).settings(&settings), port)
    }

    /// Makes a lock with the same options and another name.
    #[napi(catch_unwind)]
    pub fn with_name(&self, name: String) -> Either<Lock, Failure> {
        Self::checked(self.inner.with_name(&name), &self.port)
    }

    /// Returns the error that `withName` would, without making an object.
    #[napi(catch_unwind)]
    pub fn check_name(&self, name: String) -> Option<Failure> {
        self.inner.with_name(&name).check().err().map(Failure::from)
    }

    fn named(&self, name: Option<String>) -> Cow<'_, blocking::Lock> {
        name.map_or(Cow::Borrowed(&self.inner), |name| Cow::Owned(self.inner.with_name(&name)))
    }

    /// Combines this lock with the locks named `names`. An acquire returns this lock's lease, from
    /// which `takeOthers` gets the other leases. The lock `names[i]` has the options of
    /// `others[i]`, or those of this lock if `others` has no such entry.
    #[napi(catch_unwind)]
    pub fn with_others(
        &self,
        others: Vec<ClassInstance<'_, Lock>>,
        names: Vec<String>,
    ) -> Either<Lock, Failure> {
        let options = others.iter().map(|other| &other.inner).chain(std::iter::repeat(&self.inner));
        let others = options.zip(&names).map(|(other, name)| other.with_name(name));
        Self::checked(self.inner.clone().and(others), &self.port)
    }

    /// Makes the lock of a job that runs once for each tick. The end of the job is remembered for
    /// `keep` ms.
    #[napi(catch_unwind)]
    pub fn once(&self, tick: String, keep: Option<f64>) -> Either<Lock, Failure> {
        Self::checked(self.inner.clone().once(&tick, keep.map(millis)), &self.port)
    }

    fn checked(inner: blocking::Lock, port: &Port) -> Either<Self, Failure> {
        match inner.check() {
            Ok(()) => Either::A(Self { inner, port: port.clone() }),
            Err(error) => Either::B(error.into()),
        }
    }

    /// The lock's name.
    #[napi(getter, catch_unwind)]
    pub fn name(&self) -> &str {
        self.inner.name()
    }

    /// Acquires the lock if this client keeps it and no caller holds it. Returns the lease's
    /// number, or 0. The first of the port's numbers is then the fencing token.
    #[napi(catch_unwind)]
    pub fn take_lingering(&self) -> u32 {
        self.inner.take_lingering().map_or(0, |lease| self.port.add_with_fence(lease))
    }

    /// Acquires the lock, and waits up to `timeout` ms, or without limit. With a `name`, it
    /// acquires the lock that has this name and the same options.
    #[napi(catch_unwind)]
    pub fn begin_acquire(&self, timeout: Option<f64>, name: Option<String>) -> u32 {
        let timeout = timeout.map(millis);
        self.port.begin(|number, event_loop| {
            self.named(name).begin_acquire(
                event_loop,
                timeout,
                self.port.outcomes().acquire_callback(number),
            )
        })
    }

    /// Acquires the lock if it is free. The server has `within` ms to respond. `name` is as in
    /// `beginAcquire`.
    #[napi(catch_unwind)]
    pub fn begin_try_acquire(&self, within: Option<f64>, name: Option<String>) -> u32 {
        let within = within.map(millis);
        self.port.begin(|number, event_loop| {
            self.named(name).begin_try_acquire(
                event_loop,
                within,
                self.port.outcomes().try_acquire_callback(number),
            )
        })
    }
}
