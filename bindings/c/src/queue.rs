//! The queue of one client: operations that have begun, and events for the program.

use std::collections::{HashMap, VecDeque};
use std::ffi::c_int;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use fencelock::{Error, EventLoop, LeaseSet, SetEnd, blocking, completion};
use fencelock_bridge::{Completions, Sender};

use crate::cancel::Cancel;
use crate::client::Client;
use crate::codes::FENCELOCK_EVENT_ACQUIRE;
use crate::error::Failure;
use crate::events::{Delivery, Loss, Payload, QueuedEvent};
use crate::lease::Lease;
use crate::lock::AcquireArgs;
use crate::threads::RequestLimiter;

/// Counts the calls that may still report an outcome.
struct Unreported {
    count: AtomicUsize,
    /// Whether a reader waits for the count to reach zero, as its client is closed.
    is_awaited: AtomicBool,
    sender: Sender<QueuedEvent>,
}

/// Counts one call as unreported until it is dropped.
struct Counted(Arc<Unreported>);

impl Counted {
    fn among(calls: &Arc<Unreported>) -> Self {
        calls.count.fetch_add(1, Ordering::SeqCst);
        Self(calls.clone())
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        let Unreported { count, is_awaited, sender } = &*self.0;
        // The reader may already have taken this call's event, and be waiting again.
        if count.fetch_sub(1, Ordering::SeqCst) == 1 && is_awaited.load(Ordering::SeqCst) {
            sender.wake();
        }
    }
}

/// The calls that can be cancelled, by their numbers.
type PendingCalls = Mutex<HashMap<u64, (Arc<PendingCall>, Counted)>>;

/// The outcome of a call whose first step the calling thread has made itself.
pub(crate) enum Started<T, C> {
    Done(T),
    /// An event will report the outcome. The value cancels the call.
    Begun(C),
}

pub(crate) struct Queue {
    completions: Completions<QueuedEvent>,
    threads: RequestLimiter,
    sender: Sender<QueuedEvent>,
    ready: Mutex<VecDeque<QueuedEvent>>,
    begun: Arc<PendingCalls>,
    unreported: Arc<Unreported>,
    last: AtomicU64,
}

/// An acquire, a detach or a wait for a leader in progress. Its outcome or a cancel ends it, whichever comes first.
pub(crate) struct PendingCall {
    number: u64,
    /// The kind of its event: one of `FENCELOCK_EVENT_…`.
    kind: i32,
    /// The name for the error of a cancel; `None` for several locks.
    lock: Option<String>,
    userdata: usize,
    sender: Sender<QueuedEvent>,
    cancel: Option<Arc<Cancel>>,
    decided: AtomicBool,
    operation: Mutex<Option<completion::Operation>>,
    /// The queue's map, which holds this call until it ends.
    among: Weak<PendingCalls>,
}

impl std::fmt::Debug for PendingCall {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Begun").field("lock", &self.lock).finish_non_exhaustive()
    }
}

fn open<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(crate) fn new_completions<T>() -> Result<Completions<T>, Failure> {
    Completions::new()
        .map_err(|error| Failure::internal(format!("can't open a descriptor for events: {error}")))
}

/// Windows keeps its sockets' numbers within 32 bits.
#[cfg_attr(unix, expect(clippy::useless_conversion, reason = "it has 64 bits on Windows"))]
pub(crate) fn descriptor_of<T>(completions: &Completions<T>) -> c_int {
    completions.descriptor().try_into().unwrap_or(-1)
}

impl Queue {
    pub(crate) fn new() -> Result<Self, Failure> {
        let completions = new_completions()?;
        Ok(Self {
            sender: completions.sender(),
            unreported: Arc::new(Unreported {
                count: AtomicUsize::new(0),
                is_awaited: AtomicBool::new(false),
                sender: completions.sender(),
            }),
            completions,
            threads: RequestLimiter::default(),
            ready: Mutex::default(),
            begun: Arc::default(),
            last: AtomicU64::new(0),
        })
    }

    /// Makes the descriptor readable, so that its reader looks again.
    pub(crate) fn wake(&self) {
        self.completions.wake();
    }

    pub(crate) fn descriptor(&self) -> c_int {
        descriptor_of(&self.completions)
    }

    /// Waits until the descriptor is readable, for the time `within` at most. Returns whether it is.
    pub(crate) fn wait(&self, within: Option<Duration>) -> std::io::Result<bool> {
        self.completions.event_loop().wait(within)
    }

    /// Whether all operations have ended. If not, the descriptor becomes readable when they have.
    pub(crate) fn poll_idle(&self) -> bool {
        self.unreported.is_awaited.store(true, Ordering::SeqCst);
        self.unreported.count.load(Ordering::SeqCst) == 0
    }

    pub(crate) fn give_up(&self) {
        let begun = std::mem::take(&mut *open(&self.begun));
        for (begun, _counted) in begun.into_values() {
            begun.drop_operation();
        }
    }

    /// The next event. The program runs now, so it accepts a lease here, or its acquire is resumed.
    pub(crate) fn next(&self) -> Option<QueuedEvent> {
        let mut next = self.fetch()?;
        while let Payload::Acquired(Ok(lease)) = &next.what
            && !lease.inner.accept()
        {
            self.resume(lease, next.userdata, next.cancel.clone());
            next = self.fetch()?;
        }
        Some(next)
    }

    /// Resumes the acquire of a lease that was handed out before. Returns the token that ends it.
    pub(crate) fn resume_late(
        &self,
        lease: &Lease,
        userdata: usize,
    ) -> Result<Arc<Cancel>, Failure> {
        // Until an operation is registered, this keeps the reader of events from ending at a close.
        let _calling = Counted::among(&self.unreported);
        if lease.client.events.has_ended() {
            return Err(Failure::closed("the client was closed before the acquire could return"));
        }
        let cancel = Arc::new(Cancel::new());
        self.resume(lease, userdata, Some(cancel.clone()));
        Ok(cancel)
    }

    fn resume(&self, lease: &Lease, userdata: usize, cancel: Option<Arc<Cancel>>) {
        let is_cancelled = cancel.as_ref().is_some_and(|cancel| cancel.is_fired());
        let (begun, done) = self.begin(&lease.client, lease.sole_name(), userdata, cancel);
        // The offer must not be claimed: a claim with a chosen token can't always be undone.
        if is_cancelled {
            lease.inner.give_back();
            return begun.cancel();
        }
        let done = |outcome: Result<Option<_>, _>| {
            // Only an acquire that began as a try ends without a lease or an error.
            if let Some(outcome) = outcome.transpose() {
                done(outcome);
            }
        };
        match lease.inner.begin_resume(done) {
            Ok(operation) => begun.keep(operation),
            Err(error) => begun.decide(Payload::Acquired(Err(error.into()))),
        }
    }

    fn fetch(&self) -> Option<QueuedEvent> {
        let mut ready = open(&self.ready);
        let fetched = ready.is_empty();
        if fetched {
            ready.extend(self.completions.fetch());
        }
        let next = loop {
            let next = ready.pop_front()?;
            if next.is_wanted() {
                break next;
            }
        };
        if fetched && !ready.is_empty() {
            // Fetching made the descriptor unreadable, although there is more.
            self.completions.wake();
        }
        Some(next)
    }

    /// Registers a call that begins now. [`PendingCall::start`] has to follow.
    pub(crate) fn register(
        &self,
        kind: i32,
        lock: Option<&str>,
        userdata: usize,
        cancel: Option<Arc<Cancel>>,
    ) -> Arc<PendingCall> {
        let call = Arc::new(PendingCall {
            number: self.last.fetch_add(1, Ordering::Relaxed),
            kind,
            lock: lock.map(str::to_owned),
            cancel,
            userdata,
            sender: self.sender.clone(),
            decided: AtomicBool::new(false),
            operation: Mutex::new(None),
            among: Arc::downgrade(&self.begun),
        });
        open(&self.begun).insert(call.number, (call.clone(), Counted::among(&self.unreported)));
        call
    }

    /// Registers an acquire that begins now, and returns it with the callback for its outcome.
    fn begin(
        &self,
        client: &Arc<Client>,
        lock: Option<&str>,
        userdata: usize,
        cancel: Option<Arc<Cancel>>,
    ) -> (Arc<PendingCall>, impl FnOnce(Result<blocking::Lease, Error>) + Send + 'static + use<>)
    {
        let begun = self.register(FENCELOCK_EVENT_ACQUIRE, lock, userdata, cancel);
        let (told, client) = (begun.clone(), client.clone());
        let is_several = lock.is_none();
        let done = move |outcome: Result<blocking::Lease, Error>| {
            // The lease is made here, so that a lease that comes too late is dropped, and so
            // released.
            let lease = outcome.map(|lease| Lease::new(lease, &client, is_several).of_loop());
            told.decide(Payload::Acquired(lease.map_err(Failure::from)));
        };
        (begun, done)
    }

    pub(crate) fn acquire(
        &self,
        client: &Arc<Client>,
        lock: &blocking::Lock,
        timeout: Option<Duration>,
        cancel: Option<Arc<Cancel>>,
        userdata: usize,
    ) -> Result<(), Failure> {
        let (begun, done) = self.begin(client, lock.sole_name(), userdata, cancel);
        begun.start(lock.begin_acquire(self.completions.event_loop(), timeout, done))
    }

    /// As [`acquire`](Self::acquire), but the calling thread makes the first attempt if it may
    /// block. If the acquire continues in the background, this returns its cancel token.
    pub(crate) fn acquire_or_begin(
        &self,
        args: &AcquireArgs,
        if_taken: completion::IfTaken,
        may_block: bool,
        userdata: usize,
    ) -> Result<Started<Lease, Arc<Cancel>>, Failure> {
        let (client, lock) = (&args.client, &args.lock);
        // Until an operation is registered, this keeps the reader of events from ending at a close.
        let _calling = Counted::among(&self.unreported);
        let mut begun = None;
        let mut done = || {
            let (registered, done) =
                self.begin(client, lock.sole_name(), userdata, Some(Arc::new(Cancel::new())));
            begun = Some(registered);
            done
        };
        let event_loop = self.completions.event_loop();
        let started = match self.threads.enter().filter(|_| may_block) {
            Some(_permit) => lock.acquire_or_begin_lazily(event_loop, if_taken, done),
            None => lock
                .begin_acquire_or_try(event_loop, if_taken, done())
                .map(completion::Started::Begun),
        };
        let operation = match started {
            Ok(completion::Started::Begun(operation)) => operation,
            Ok(completion::Started::Done(lease)) => {
                return Ok(Started::Done(args.lease(lease)));
            }
            Err(error) => {
                begun.inspect(|begun| begun.drop_operation());
                return Err(error.into());
            }
        };
        let (cancel, begun) = begun
            .and_then(|begun| Some((begun.cancel.clone()?, begun)))
            .ok_or_else(|| Failure::internal("an acquire has begun without a callback"))?;
        begun.keep(operation);
        Ok(Started::Begun(cancel))
    }

    /// As [`release`](Self::release), but the calling thread sends the request if it may block.
    /// Returns false if an event will report the outcome.
    pub(crate) fn release_or_begin(
        &self,
        lease: &Lease,
        may_block: bool,
        userdata: usize,
    ) -> Result<bool, Failure> {
        let Some(_permit) = self.threads.enter().filter(|_| may_block) else {
            return self.release(&lease.inner, userdata).map(|()| false);
        };
        Ok(lease.inner.release_or_begin(self.released(userdata))?)
    }

    /// As [`release_or_begin`](Self::release_or_begin), for the end of a scope. The release goes out
    /// on the connection that the caller's next acquire will take.
    pub(crate) fn leave_or_begin(
        &self,
        lease: &Lease,
        may_block: bool,
        userdata: usize,
    ) -> Result<bool, Failure> {
        let event_loop = (!may_block).then(|| self.completions.event_loop());
        Ok(lease.is_detached()
            || lease.inner.leave_at_once(event_loop)
            || self.release_or_begin(lease, may_block, userdata)?)
    }

    /// Returns the callback for the outcome of a release that begins now.
    fn released(&self, userdata: usize) -> impl FnOnce(Result<(), Error>) + Send + 'static {
        let (sender, telling) = (self.sender.clone(), Counted::among(&self.unreported));
        move |outcome| {
            let what = Payload::Released(outcome.map_err(Failure::from));
            sender.send(QueuedEvent { userdata, what, cancel: None });
            drop(telling);
        }
    }

    pub(crate) fn release(&self, lease: &blocking::Lease, userdata: usize) -> Result<(), Failure> {
        let done = self.released(userdata);
        Ok(lease.begin_release(self.completions.event_loop(), None, done)?)
    }

    /// As [`release`](Self::release), for a set.
    pub(crate) fn release_set(&self, set: &LeaseSet, userdata: usize) -> Result<(), Failure> {
        if self.end_set(set, SetEnd::Release, false, userdata)? {
            self.released(userdata)(Ok(()));
        }
        Ok(())
    }

    /// Begins the release of a set, and never blocks. Returns true if the release has succeeded
    /// without a response, and false if an event with `userdata` will report its outcome.
    ///
    /// `may_block` only chooses the connection. A caller that may not block sends its acquires
    /// through this queue's event loop, so its release goes there too, to stay in order with them.
    pub(crate) fn end_set(
        &self,
        set: &LeaseSet,
        end: SetEnd,
        may_block: bool,
        userdata: usize,
    ) -> Result<bool, Failure> {
        let event_loop = (!may_block).then(|| self.event_loop());
        let outcome = set.begin_release(event_loop, end, None, self.released(userdata));
        Ok(outcome.transpose()?.is_some())
    }

    pub(crate) fn event_loop(&self) -> &EventLoop {
        self.completions.event_loop()
    }

    /// Returns a function that reports a loss as an event with this `userdata`.
    pub(crate) fn loss_sender(&self, userdata: usize) -> impl Fn(Loss) + Send + Sync + use<> {
        let sender = self.sender.clone();
        move |loss| sender.send(QueuedEvent { userdata, what: Payload::Lost(loss), cancel: None })
    }
}

/// A thread that began an acquire while another freed the client is the last to have it.
impl Drop for Queue {
    fn drop(&mut self) {
        self.give_up();
    }
}

impl PendingCall {
    /// Returns the callback for the outcome of a call other than an acquire.
    pub(crate) fn callback<T, F: FnOnce(T) -> Delivery + Send + 'static>(
        self: &Arc<Self>,
        deliver: F,
    ) -> impl FnOnce(Result<T, Error>) + Send + use<T, F> {
        let call = self.clone();
        move |outcome| {
            let outcome = outcome.map(deliver).map_err(Failure::from);
            call.decide(Payload::Finished { kind: call.kind, outcome });
        }
    }

    /// Keeps the operation that has begun. If it has not, the call ends without an event.
    pub(crate) fn start(
        self: &Arc<Self>,
        begun: Result<completion::Operation, Error>,
    ) -> Result<(), Failure> {
        self.keep(begun.inspect_err(|_| self.drop_operation())?);
        Ok(())
    }

    fn decide(&self, what: Payload) {
        if !self.decided.swap(true, Ordering::AcqRel) {
            self.report(what);
        }
    }

    fn report(&self, what: Payload) {
        self.sender.send(QueuedEvent {
            userdata: self.userdata,
            what,
            cancel: self.cancel.clone(),
        });
        self.drop_operation();
    }

    /// Ends the call with `Cancelled`, unless it has ended.
    pub(crate) fn cancel(&self) {
        if self.decided.swap(true, Ordering::AcqRel) {
            return;
        }
        // Cancel before the event is sent, as its reader may try the lock at once.
        let operation = open(&self.operation).take();
        if let Some(operation) = operation {
            operation.cancel();
        }
        let failure = Failure::cancelled(self.lock.as_deref());
        self.report(match self.kind {
            FENCELOCK_EVENT_ACQUIRE => Payload::Acquired(Err(failure)),
            kind => Payload::Finished { kind, outcome: Err(failure) },
        });
    }

    /// Stores the operation, which a drop cancels, and registers with the cancel token.
    fn keep(self: &Arc<Self>, operation: completion::Operation) {
        let mut kept = open(&self.operation);
        // If the call has already ended, nothing would remove the operation again.
        if !self.decided.load(Ordering::Acquire) {
            *kept = Some(operation);
        }
        drop(kept);
        if let Some(cancel) = &self.cancel {
            cancel.register(self);
        }
    }

    fn drop_operation(&self) {
        self.decided.store(true, Ordering::Release);
        if let Some(among) = self.among.upgrade() {
            open(&among).remove(&self.number);
        }
        let operation = open(&self.operation).take();
        drop(operation);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_readable(queue: &Queue) -> bool {
        queue.wait(Some(Duration::ZERO)).unwrap()
    }

    #[test]
    fn the_end_of_the_last_call_wakes_only_a_reader_that_awaits_it() {
        for is_awaited in [false, true] {
            let queue = Queue::new().unwrap();
            let call = queue.register(FENCELOCK_EVENT_ACQUIRE, None, 0, None);
            if is_awaited {
                assert!(!queue.poll_idle());
            }
            call.drop_operation();
            assert_eq!(is_readable(&queue), is_awaited);
            assert!(queue.poll_idle());
        }
    }

    #[test]
    fn the_descriptor_is_readable_while_something_is_left() {
        let queue = Queue::new().unwrap();
        assert!(!is_readable(&queue));
        for userdata in 0..3 {
            queue.sender.send(QueuedEvent {
                userdata,
                what: Payload::Released(Ok(())),
                cancel: None,
            });
        }
        for userdata in 0..3 {
            assert!(is_readable(&queue), "{userdata}");
            assert_eq!(queue.next().map(|next| next.userdata), Some(userdata));
        }
        assert!(queue.next().is_none());
        assert!(!is_readable(&queue));
    }
}
