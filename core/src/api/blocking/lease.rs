//! The blocking [`Lease`].

use std::fmt;
use std::path::Path;
use std::time::Duration;

use super::Leases;
use crate::FencedFile;
use crate::base::error::{LossReason, Result};
use crate::completion::Operation;
use crate::fenced::Fenced;
use crate::process::engine;
use crate::process::interrupt::Interrupt;
use crate::process::signals::SignalMask;

/// One holding of a lock: the blocking form of [`crate::Lease`].
///
/// The lease is renewed in the background, and dropping it releases the lock. A loss does not stop
/// the thread, so [`check`](Self::check) the lease between steps, and pass its
/// [`fence`](Self::fence) with each write.
///
/// ```
/// # fn main() -> fencelock::Result<()> {
/// # let client = fencelock::blocking::Client::connect("memory:")?;
/// let lease = client.lock("import").acquire()?;
/// for row in 0..3 {
///     lease.check()?; // fails if the lease was lost
///     println!("writing row {row} with fence {}", lease.fence());
/// }
/// lease.release()?;
/// # Ok(()) }
/// ```
#[must_use = "dropping it releases the lock: keep it in a variable, as in `let _lease = …`"]
pub struct Lease(pub(crate) crate::Lease);

impl fmt::Debug for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Lease {
    /// As [`crate::Lease::waited`].
    pub fn waited(&self) -> Duration {
        self.0.waited()
    }

    /// As [`crate::Lease::name`].
    pub fn name(&self) -> &str {
        self.0.name()
    }

    /// As [`crate::Lease::replicas`].
    pub fn replicas(&self) -> u32 {
        self.0.replicas()
    }

    /// As [`crate::Lease::fence`].
    pub fn fence(&self) -> u64 {
        self.0.fence()
    }

    /// As [`crate::Lease::slot`].
    pub fn slot(&self) -> u16 {
        self.0.slot()
    }

    /// How long the lease lasts after each renewal, for `fencelock run`: its TTL, and on `ZooKeeper`
    /// half of the session's timeout.
    #[doc(hidden)]
    pub fn term(&self) -> Duration {
        let info = &self.0.handle.info;
        info.grant.lasts.unwrap_or(info.claim.ttl())
    }

    /// As [`crate::Lease::is_held`].
    pub fn is_held(&self) -> bool {
        self.0.is_held()
    }

    /// As [`crate::Lease::remaining`].
    pub fn remaining(&self) -> Duration {
        self.0.remaining()
    }

    /// As [`crate::Lease::loss`].
    pub fn loss(&self) -> Option<LossReason> {
        self.0.loss()
    }

    /// As [`crate::Lease::check`].
    ///
    /// # Errors
    ///
    /// As [`crate::Lease::check`].
    pub fn check(&self) -> Result<()> {
        self.0.check()
    }

    /// Calls back once if the lease is lost, on the engine's thread. The callback must not block.
    /// After a release, there is no callback. It runs with the signal mask that this thread has now.
    pub fn on_lost(&self, call: impl FnOnce(LossReason) + Send + 'static) {
        let ended = self.0.ended();
        let mask = SignalMask::current();
        engine::spawn(async move {
            if let Some(reason) = ended.await {
                mask.run_without_sigpipe(|| call(reason));
            }
        });
    }

    /// As [`crate::Lease::renew`].
    ///
    /// # Errors
    ///
    /// As [`crate::Lease::renew`].
    pub fn renew(&self) -> Result<()> {
        self.renew_with(None)
    }

    /// As [`renew`](Self::renew), for callers that can be interrupted. After an interrupt, the
    /// renewal continues in the background.
    ///
    /// # Errors
    ///
    /// As [`crate::Lease::renew`], and `Cancelled` if `interrupt` returned true.
    #[doc(hidden)]
    pub fn renew_with(&self, interrupt: Option<Interrupt<'_>>) -> Result<()> {
        self.0.renewal()?.block(interrupt).map(drop)
    }

    /// As [`crate::Lease::release`], but takes a reference, so that a second release gets an error.
    ///
    /// # Errors
    ///
    /// As [`crate::Lease::release`], and `NotHeld` if it was released before.
    pub fn release(&self) -> Result<()> {
        self.release_with(None)
    }

    /// As [`release`](Self::release), for callers that can be interrupted. After an interrupt, the
    /// release continues in the background.
    ///
    /// # Errors
    ///
    /// As [`release`](Self::release), and `Cancelled` if `interrupt` returned true.
    #[doc(hidden)]
    pub fn release_with(&self, interrupt: Option<Interrupt<'_>>) -> Result<()> {
        self.0.release_blocking(interrupt)
    }

    /// Ends the lease as the end of a scope does. This is a [`release`](Self::release), which waits
    /// for the server's response unless the lock has [`confirm_release`](super::Lock::confirm_release)
    /// off.
    ///
    /// # Errors
    ///
    /// As [`release`](Self::release). Without the wait, only `Lost` for a loss that the client
    /// knows of, and `NotHeld`.
    pub fn leave(&self) -> Result<()> {
        if self.leave_at_once(None) { Ok(()) } else { self.release() }
    }

    /// Gives up the handle of a lease that a garbage collector has found. The program may still rely on
    /// the lock, so a renewed lease stays held, and a warning is logged. That of a waiting acquire is
    /// left to expire once its client waits for the lock, or the result reports the end of its work.
    #[doc(hidden)]
    pub fn forget(&self) -> Option<crate::ForgottenLease> {
        self.0.handle.forget()
    }

    /// As [`crate::Lease::abandon`].
    pub fn abandon(&self) {
        self.0.abandon();
    }

    /// As [`crate::Lease::abandon_for`].
    ///
    /// # Errors
    ///
    /// As [`crate::Lease::abandon_for`].
    pub fn abandon_for(&self, keep: Duration) -> Result<()> {
        self.0.let_lapse_for(keep)?.block(None).map(drop).map_err(|error| error.at(self.name()))
    }

    /// The lease of the next lock that was acquired together with this one, in the order in which
    /// the locks were given. Leases that the caller does not take end with this one.
    #[doc(hidden)]
    pub fn take_other(&self) -> Option<Self> {
        self.0.take_other().map(Self)
    }

    /// As [`crate::Lease::is_done`].
    #[doc(hidden)]
    pub fn is_done(&self) -> bool {
        self.0.is_done()
    }

    /// As [`crate::Lease::mark_done`], for callers that can be interrupted.
    ///
    /// # Errors
    ///
    /// As [`crate::Lease::mark_done`], and `Cancelled` if `interrupt` returned true.
    #[doc(hidden)]
    pub fn mark_done_with(&self, interrupt: Option<Interrupt<'_>>) -> Result<()> {
        self.0.begin_marking_done()?.block(interrupt).map(drop)
    }

    pub(super) fn into_all_leases(self) -> Leases {
        let others: Vec<_> = std::iter::from_fn(|| self.take_other()).collect();
        Leases::from(std::iter::once(self).chain(others).collect::<Vec<_>>())
    }

    /// As [`crate::Lease::detach`].
    ///
    /// # Errors
    ///
    /// As [`crate::Lease::detach`].
    pub fn detach(&self, keep: Option<Duration>) -> Result<String> {
        self.detach_with(keep, None)
    }

    /// As [`detach`](Self::detach), for callers that can be interrupted.
    ///
    /// # Errors
    ///
    /// As [`crate::Lease::detach`], and `Cancelled` if `interrupt` returned true.
    #[doc(hidden)]
    pub fn detach_with(
        &self,
        keep: Option<Duration>,
        interrupt: Option<Interrupt<'_>>,
    ) -> Result<String> {
        let (call, text) = self.0.begin_detach(keep)?;
        call.block(interrupt).map(|_| text)
    }

    /// As [`detach`](Self::detach), for an event loop. If this succeeds, the lease is over.
    ///
    /// # Errors
    ///
    /// Without calling back, those of [`crate::Lease::detach`] that need no request.
    #[doc(hidden)]
    pub fn begin_detach(
        &self,
        keep: Option<Duration>,
        done: impl FnOnce(Result<String>) + Send + 'static,
    ) -> Result<Operation> {
        let (call, text) = self.0.begin_detach(keep)?;
        Ok(call.on_end(|outcome| done(outcome.map(|_| text))).into())
    }

    /// As [`crate::Lease::fenced`].
    pub fn fenced(&self) -> Fenced<'_> {
        self.0.fenced()
    }

    /// Checks the lease for a fenced call, and returns the name for [`script_call`](crate::fenced::script_call).
    ///
    /// # Errors
    ///
    /// As [`check`](Self::check). Without a mark, `Unsupported` unless Redis knows the fence.
    #[doc(hidden)]
    pub fn fenced_name(&self, has_mark: bool) -> Result<String> {
        self.0.handle.fenced_name(has_mark)
    }

    /// Has the server confirm the lease soon. Call it when a fenced call returns the status 0.
    #[doc(hidden)]
    pub fn confirm(&self) {
        self.0.confirm();
    }

    /// As [`crate::Lease::fenced_file`].
    ///
    /// # Errors
    ///
    /// As [`crate::Lease::fenced_file`].
    pub fn fenced_file(&self, path: impl AsRef<Path>) -> Result<FencedFile> {
        self.0.fenced_file(path)
    }
}
