//! A lease: one holding of a lock, from its grant to its end.

use std::collections::VecDeque;
use std::fmt;
use std::future::{Future, pending};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::oneshot;

use super::group::Group;
use super::leases::Leases;
use crate::base::error::{Error, ErrorKind, LossReason, Result};
use crate::base::sync::Mutex;
use crate::client::{Client, Command};
use crate::native::{Call, Caller, LeaseHandle, kept};
use crate::process::event_loop::EventLoop;
use crate::process::fork;
use crate::process::interrupt::Interrupt;

/// One holding of a lock, from its grant until it is released or lost.
///
/// A lease is returned by [`Lock::acquire`](crate::Lock::acquire), and is renewed in the
/// background. While [`is_held`](Self::is_held) is true, no other client holds the lock (see
/// [the promise](crate#the-promise)).
///
/// A lease can be lost, for example if the server is unreachable for longer than the TTL. A loss is
/// final. Detect it with [`check`](Self::check), [`lost`](Self::lost) or [`guard`](Self::guard). A
/// process can also pause between a check and its write, so where correctness matters, pass
/// [`fence`](Self::fence) to the resource that you write to.
///
/// Dropping a lease releases it without waiting for the response. The release is sent before the
/// next request of this thread or runtime. Call [`release`](Self::release) to get the result.
///
/// # Examples
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> fencelock::Result<()> {
/// # async fn write_invoice(_fence: u64) {}
/// let client = fencelock::Client::connect("memory:").await?;
/// let lock = client.lock("invoice-17");
///
/// let lease = lock.acquire().await?;
/// let fence = lease.fence();
/// lease.guard(write_invoice(fence)).await?; // stops the work if the lease is lost
/// lease.release().await?;
///
/// assert!(lock.acquire().await?.fence() > fence, "each lease has a larger fence");
/// # Ok(()) }
/// ```
#[must_use = "dropping it releases the lock: keep it in a variable, as in `let _lease = …`"]
pub struct Lease {
    pub(crate) handle: LeaseHandle,
    /// Whether the lease was detached, so that the end of its scope has nothing to do.
    is_detached: AtomicBool,
    /// The leases of other clients that were acquired together with this one, until the caller
    /// takes them.
    pub(crate) others: Mutex<VecDeque<Self>>,
    /// Set if this lease comes from an acquire across clients that can be resumed.
    pub(crate) group: Option<Box<Group>>,
    /// Whether the lease is the outcome of `begin_try_acquire`, for which a taken lock is no error.
    pub(crate) is_from_try_acquire: bool,
}

/// Omits whether the lease is held: the check may log a loss, and the caller may be a logger.
impl fmt::Debug for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = f.debug_struct("Lease");
        shown.field("name", &self.name()).field("fence", &self.fence()).finish_non_exhaustive()
    }
}

impl Lease {
    pub(crate) fn new(handle: LeaseHandle) -> Self {
        let (is_detached, others) = (AtomicBool::new(false), Mutex::default());
        Self { handle, is_detached, others, group: None, is_from_try_acquire: false }
    }

    /// Whether an acquire may return this lease to its caller, who runs now. If not, the lease is
    /// only an offer or has ended, and the acquire has to be resumed.
    pub(crate) fn accept(&self) -> bool {
        if self.group.is_none() || !self.handle.is_active() {
            return self.handle.accept();
        }
        // Checking a lease may run callbacks, so the list must not be locked meanwhile.
        let others = std::mem::take(&mut *self.others.lock());
        let are_held = self.is_held() && others.iter().all(Self::is_held);
        *self.others.lock() = others;
        are_held
    }

    /// Takes the next lease that was acquired together with this one, in the order the locks were
    /// given. Leases that the caller does not take end with this one.
    pub(crate) fn take_other(&self) -> Option<Self> {
        let other = self.others.lock().pop_front();
        other.or_else(|| self.handle.take_other().map(Self::new))
    }

    pub(crate) fn into_all_leases(self) -> Leases {
        let others: Vec<_> = std::iter::from_fn(|| self.take_other()).collect();
        Leases::from(std::iter::once(self).chain(others).collect::<Vec<_>>())
    }

    /// The lock's name.
    pub fn name(&self) -> &str {
        self.handle.name()
    }

    /// The fencing token. It is larger than that of every earlier lease of this lock, and below
    /// 2^53.
    ///
    /// Pass the token to the resource with each write, and let the resource reject smaller ones.
    pub fn fence(&self) -> u64 {
        self.handle.info.grant.fence
    }

    /// The lease's [slot](crate::Lock::slots), from 0 on, which no other holder has at this time. 0
    /// for a lock without slots.
    pub fn slot(&self) -> u16 {
        self.handle.info.grant.slot
    }

    /// How many replicas had the lease when the acquire returned, if the lock sets
    /// [`min_replicas`](crate::Lock::min_replicas). Otherwise 0.
    pub fn replicas(&self) -> u32 {
        self.handle.info.replicas
    }

    /// How long the acquire waited in the queue. Zero if nobody was ahead of it, however slow the
    /// server was.
    pub fn waited(&self) -> Duration {
        self.handle.info.waited
    }

    /// Whether the lease's `once` job was already done. If so, only release the lease.
    #[doc(hidden)]
    pub fn is_done(&self) -> bool {
        self.handle.info.is_done
    }

    /// Whether the lock is held at this moment. This reads the clock, and sends no request.
    pub fn is_held(&self) -> bool {
        // A child of a raw `clone` must not allocate an error: the allocator may have been locked.
        self.handle.is_active() && self.check().is_ok()
    }

    /// The time until the lease ends if it is not renewed; zero if it is not held.
    pub fn remaining(&self) -> Duration {
        self.handle.remaining().unwrap_or_default()
    }

    /// The reason why the lease was lost; `None` if it was not.
    pub fn loss(&self) -> Option<LossReason> {
        self.check().err()?.loss()
    }

    /// Fails if the lease is no longer held.
    ///
    /// # Errors
    ///
    /// `Lost` with the reason, or `NotHeld` after a release.
    pub fn check(&self) -> Result<()> {
        self.handle.check()
    }

    /// Waits until the lease is lost, and returns the reason. After a release, this future never
    /// completes.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future changes nothing.
    pub fn lost(&self) -> impl Future<Output = LossReason> + Send + 'static {
        let ended = self.ended();
        async move {
            match ended.await {
                Some(reason) => reason,
                None => pending().await,
            }
        }
    }

    /// Runs a future for as long as the lease is held.
    ///
    /// # Errors
    ///
    /// `Lost` if the lease is lost first; the future is then dropped.
    ///
    /// # Cancel safety
    ///
    /// Dropping the outer future drops the inner one. The lease stays as it is.
    pub async fn guard<F: Future>(&self, future: F) -> Result<F::Output> {
        tokio::select! {
            biased;
            reason = self.lost() => Err(Error::lost(reason).at(self.name())),
            output = future => Ok(output),
        }
    }

    /// Renews the lease now, for its full TTL.
    ///
    /// # Errors
    ///
    /// `Lost` if the server refused or the lease has ended, `NotHeld` after a release.
    /// `Unavailable` if the server could not be reached: the lease is still held until its
    /// deadline.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the lease stays held.
    pub async fn renew(&self) -> Result<()> {
        self.renewal()?.await.map(drop)
    }

    pub(crate) fn renewal(&self) -> Result<Call> {
        self.check()?;
        self.handle.start(Caller::Background, Command::Renew)
    }

    /// Marks the job as done, so that no host does it again for this tick. Call it before the
    /// release.
    ///
    /// # Errors
    ///
    /// `Lost` or `NotHeld` if the lease has ended. `Unavailable` if the server did not respond
    /// before that: another host may then do the job again.
    #[doc(hidden)]
    pub async fn mark_done(&self) -> Result<()> {
        self.begin_marking_done()?.await.map(drop)
    }

    pub(crate) fn begin_marking_done(&self) -> Result<Call> {
        self.check()?;
        self.handle.start(Caller::Background, Command::MarkDone)
    }

    /// Waits until the lease ends. Returns the loss reason, or `None` if it ended without a loss.
    pub(crate) fn ended(&self) -> impl Future<Output = Option<LossReason>> + Send + 'static {
        let (sender, receiver) = oneshot::channel();
        let watch = self.handle.watch(Box::new(|reason| {
            // The receiver may have been dropped.
            let _ = sender.send(reason);
        }));
        async move {
            let _watch = watch;
            receiver.await.unwrap_or(None)
        }
    }

    /// Releases the lock, and hands it to the first waiter if there is one.
    ///
    /// # Errors
    ///
    /// `Lost` if the lease was no longer held. `Unavailable` if the server did not confirm the
    /// release, which is then retried in the background until the lease ends.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped early, the release continues in the background.
    pub async fn release(self) -> Result<()> {
        match self.begin_release(Caller::Task, None)? {
            Some(call) => self.end_release(call.await),
            None => Ok(()),
        }
    }

    /// Ends the lease as the end of a scope does. This is a [`release`](Self::release), which waits
    /// for the server's response unless the lock has
    /// [`confirm_release`](crate::Lock::confirm_release) off.
    ///
    /// # Errors
    ///
    /// As [`release`](Self::release). Without the wait, only `Lost` for a loss that the client
    /// knows of.
    ///
    /// # Cancel safety
    ///
    /// As [`release`](Self::release).
    pub async fn leave(self) -> Result<()> {
        if self.leave_at_once(None) { Ok(()) } else { self.release().await }
    }

    /// As [`release`](Self::release), on the calling thread. It takes a reference, so that a second
    /// release returns an error.
    pub(crate) fn release_blocking(&self, interrupt: Option<Interrupt<'_>>) -> Result<()> {
        match self.begin_release(Caller::Thread { stays: true }, None)? {
            Some(call) => self.end_release(call.block(interrupt)),
            None => Ok(()),
        }
    }

    /// Starts the release. After `limit` it fails, and continues in the background. Returns `None`
    /// if the lock lingers, and so is already back in the client.
    pub(crate) fn begin_release(
        &self,
        caller: Caller<'_>,
        limit: Option<Duration>,
    ) -> Result<Option<Call>> {
        if self.handle.info.is_sublease {
            fork::detect_closed_descriptors();
            if self
                .handle
                .update(Caller::Background, |client, id, _, now| client.hand_on(id, now))?
            {
                self.handle.set_over();
                return Ok(None);
            }
        }
        self.handle.start(caller, |lease| Command::Release { lease, limit }).map(Some)
    }

    /// Handles the outcome of a release.
    pub(crate) fn end_release<T>(&self, outcome: Result<T>) -> Result<()> {
        outcome.map_err(|error| error.at(self.name()))?;
        self.handle.set_over();
        Ok(())
    }

    /// Ends the lease if that needs no wait for a response. Otherwise does nothing, and returns
    /// false.
    pub(crate) fn leave_at_once(&self, event_loop: Option<&EventLoop>) -> bool {
        let info = &self.handle.info;
        if info.confirms && !info.is_sublease || !self.handle.is_active() {
            return self.is_detached.load(Ordering::Acquire);
        }
        fork::detect_closed_descriptors();
        let has_left =
            self.handle.update(Caller::Leaving(event_loop), Client::leave).unwrap_or(false);
        if has_left {
            self.handle.set_over();
        }
        has_left
    }

    /// Stops the renewal without a release. The lock stays taken until the deadline, even if the
    /// process ends before.
    pub fn abandon(&self) {
        if self.handle.is_active() {
            drop(
                self.handle
                    .update(Caller::Background, |client, id, _, now| client.discard(id, now)),
            );
        }
    }

    /// Ends the lease, and leaves the lock taken for `keep` from now on, 24 h at most. The lock
    /// stays taken even if the process ends. This is for a job that must not begin again sooner.
    ///
    /// The lock never becomes free before the lease would have ended. On `ZooKeeper` it becomes
    /// free exactly then. Zero does not renew the lease, and leaves its expiry as it is.
    ///
    /// # Errors
    ///
    /// `Lost` and `NotHeld` as [`check`](Self::check). `Unavailable` if the server could not be
    /// reached: the lock then stays taken until the lease's deadline.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the lock stays taken, but maybe for less time.
    pub async fn abandon_for(&self, keep: Duration) -> Result<()> {
        self.let_lapse_for(keep)?.await.map(drop).map_err(|error| error.at(self.name()))
    }

    pub(crate) fn let_lapse_for(&self, keep: Duration) -> Result<Call> {
        self.check()?;
        self.handle.start(Caller::Background, |lease| Command::AbandonFor(lease, keep))
    }

    /// Ends the lease in this process, and returns a text by which another process takes it over:
    /// [`Client::adopt`](crate::Client::adopt). The lock stays taken in between, for `keep` at most:
    /// 50 ms to 24 h, and never less than the TTL, which is the default.
    ///
    /// The text is a secret, like a password for this one lease. It has only letters, digits and
    /// `-_.`.
    ///
    /// # Errors
    ///
    /// `Lost` and `NotHeld` as [`check`](Self::check). `InvalidArgument` for `keep`, and
    /// `Unsupported` on `ZooKeeper` and with `shared`, `slots`, `linger` or `once`: the lease is
    /// still held then. After `Unavailable`, the lock is released in the background, unless the
    /// client is closed before the server is back.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the text is lost, and the lock may stay taken for `keep`.
    pub async fn detach(&self, keep: Option<Duration>) -> Result<String> {
        let (call, text) = self.begin_detach(keep)?;
        call.await.map(|_| text)
    }

    /// Starts to detach the lease. The text is valid once the call has succeeded.
    pub(crate) fn begin_detach(&self, keep: Option<Duration>) -> Result<(Call, String)> {
        if kept::is_kept(&self.handle) {
            let what = "a transaction keeps this lease until it ends, so it can't be detached";
            let advice = "detach the lease after the commit";
            return Err(Error::new(ErrorKind::Unsupported, what, advice).at(self.name()));
        }
        let mut text = String::new();
        let call = self.handle.start(Caller::Background, |lease| Command::Detach {
            lease,
            keep,
            text: &mut text,
        })?;
        self.is_detached.store(true, Ordering::Release);
        self.handle.set_over();
        Ok((call, text))
    }

    /// Has the server confirm the lease soon, because a resource has refused its fence.
    pub(crate) fn confirm(&self) {
        drop(self.handle.update(Caller::Background, |client, id, _, now| client.confirm(id, now)));
    }
}
