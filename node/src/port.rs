//! The port of one Node environment (the main thread or a worker): its running operations, the
//! outcomes that wait for its event loop, and its leases.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::mpsc;
use std::time::Duration;

use fencelock::completion::{self, Operation};
use fencelock::{Error, EventLoop, HeldLocks, LossReason, blocking};
use fencelock_bridge::{Completions, Outcome, Record, Sender};
use napi::bindgen_prelude::{Either10, Float64Array, FnArgs, Function, FunctionRef};
use napi::{Env, JsValue, Result};
use napi_derive::napi;
use rustc_hash::FxHashMap;

use crate::client::{HeldParts, InspectionParts};
use crate::credentials::CredentialsRequest;
use crate::error::Failure;
use crate::lease_set::PortSet;
use crate::log::{self, RecordParts};
use crate::options::{number, to_millis};
use crate::uv::{self, LoopCallbacks, Watch};

/// How long the end of an environment waits for its clients to be closed.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(1200);

/// Outcomes that only JavaScript has.
#[derive(Debug)]
pub(crate) enum NodeOutcome {
    /// The lease with this number was released.
    Released(u32),
    /// The set with this number was released.
    SetReleased(u32),
    /// A call on several locks by their owner tokens has ended.
    HeldLocks(HeldLocks),
    /// A lease was detached as this text.
    Detached(String),
    CredentialsWanted(CredentialsRequest),
    Log(Record),
}

/// An outcome with the number of its operation, or 0 for an event without an operation.
pub(crate) type Numbered = fencelock_bridge::Numbered<u32, NodeOutcome>;

/// The common form of an outcome, which allocates no JavaScript value: the operation's number,
/// whether a lease was granted, the lease's number, its fencing token and the ms that it waited.
type Numbers = [f64; NUMBERS_PER_OUTCOME];

const NUMBERS_PER_OUTCOME: usize = 5;

/// The form of other outcomes for JavaScript: the number, whether it failed, and the value.
type Delivery = (u32, bool, DeliveredValue);

type DeliveredValue = Either10<
    Failure,
    InspectionParts,
    Option<&'static str>,
    RecordParts,
    bool,
    f64,
    String,
    CredentialsRequest,
    Vec<InspectionParts>,
    HeldParts,
>;

/// The JavaScript callback that receives the count of [`Numbers`], and the other outcomes.
type Deliver<'a> = Function<'a, DeliverArgs, ()>;

type DeliverArgs = FnArgs<(u32, Option<Vec<Delivery>>)>;

/// One environment's queue of outcomes.
#[napi]
#[derive(Clone, Debug)]
pub struct Port(Rc<Inner>);

struct Inner {
    /// `None` once the environment has ended.
    queue: RefCell<Option<Completions<Numbered>>>,
    sender: Sender<Numbered>,
    watch: RefCell<Option<Watch>>,
    deliver: FunctionRef<DeliverArgs, ()>,
    /// The array for [`Numbers`].
    numbers: RefCell<Float64Array>,
    leases: RefCell<FxHashMap<u32, blocking::Lease>>,
    sets: RefCell<FxHashMap<u32, PortSet>>,
    /// The operations that JavaScript waits for. They keep the loop alive. Dropping one cancels it.
    operations: RefCell<FxHashMap<u32, Option<Operation>>>,
    last: Cell<u32>,
    /// The clients to close when the environment ends.
    clients: RefCell<FxHashMap<u32, blocking::Client>>,
    listener: u64,
}

impl std::fmt::Debug for Inner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Port")
    }
}

#[napi]
impl Port {
    /// Makes the port of this environment. `deliver` gets the outcomes: the count of those in
    /// `numbers`, and a list of `[number, failed, outcome]` for the others. Each outcome in
    /// `numbers` has five: operation, whether a lease was granted, its number, its fencing token,
    /// the ms that it waited.
    #[napi(constructor, catch_unwind)]
    pub fn new(
        env: Env,
        numbers: Float64Array,
        #[napi(ts_arg_type = "(count: number, others: unknown[] | null) => void")] deliver: Deliver<
            '_,
        >,
    ) -> Result<Self> {
        let queue = Completions::new()?;
        let (sender, descriptor) = (queue.sender(), queue.descriptor());
        let inner = Rc::new(Inner {
            queue: RefCell::new(Some(queue)),
            sender: sender.clone(),
            watch: RefCell::new(None),
            deliver: deliver.create_ref()?,
            numbers: RefCell::new(numbers),
            leases: RefCell::default(),
            sets: RefCell::default(),
            operations: RefCell::default(),
            last: Cell::new(0),
            clients: RefCell::default(),
            listener: log::listen(sender),
        });
        *inner.watch.borrow_mut() = Some(Watch::start(env, descriptor, Rc::new(inner.clone()))?);
        Ok(Self(inner))
    }

    /// Cancels an operation, unless its outcome was delivered. It leaves nothing behind.
    #[napi(catch_unwind)]
    pub fn cancel(&self, number: u32) {
        let operation = self.0.operations.borrow_mut().get_mut(&number).and_then(Option::take);
        if let Some(operation) = operation {
            operation.cancel();
        }
        self.0.remove_operation(number);
    }

    /// Cancels this environment's operations, and waits up to 1.2 s for the releases that have begun.
    /// Leases that are held stay held, and later exit handlers can still release them.
    #[napi(catch_unwind)]
    pub fn end(&self) {
        if self.0.stop_operations() {
            self.0.close_clients(blocking::Client::begin_close_at_exit);
            // No loop reads this queue. Without it, a late release would not begin.
            self.0.queue.replace(Completions::new().ok());
        }
    }
}

/// Writes the requests of the port's clients to their sockets, without waiting for a response.
#[napi(catch_unwind)]
pub(crate) fn flush_requests(port: &Port) {
    if let Some(queue) = &*port.0.queue.borrow() {
        queue.event_loop().flush();
    }
    port.0.clients.borrow().values().for_each(blocking::Client::flush);
}

impl Port {
    /// Begins an operation, and returns the number of its outcome.
    pub(crate) fn begin(
        &self,
        begin: impl FnOnce(u32, &EventLoop) -> std::result::Result<Operation, Error>,
    ) -> u32 {
        self.begin_with(|number, event_loop| begin(number, event_loop).map(Some))
    }

    /// As [`begin`](Self::begin), for an operation on a lease. `begin` returns `None` for an
    /// operation that can't be cancelled.
    pub(crate) fn begin_on_lease(
        &self,
        lease: u32,
        begin: impl FnOnce(
            &blocking::Lease,
            u32,
            &EventLoop,
        ) -> std::result::Result<Option<Operation>, Error>,
    ) -> u32 {
        self.begin_with(|number, event_loop| {
            self.lease(lease, |lease| begin(lease, number, event_loop))
                .unwrap_or_else(|| Err(completion::released("")))
        })
    }

    /// As [`begin`](Self::begin), but returns an error at once, and not as the outcome.
    pub(crate) fn try_begin(
        &self,
        begin: impl FnOnce(u32) -> std::result::Result<Operation, Error>,
    ) -> std::result::Result<u32, Error> {
        let number = self.0.next();
        self.0.add_operation(number, Some(begin(number)?));
        Ok(number)
    }

    /// Calls a function with a lease; `None` if the lease's number has been freed.
    pub(crate) fn lease<T>(
        &self,
        lease: u32,
        look: impl FnOnce(&blocking::Lease) -> T,
    ) -> Option<T> {
        self.0.leases.borrow().get(&lease).map(look)
    }

    /// Calls a function with these leases, except those whose numbers have been freed.
    pub(crate) fn leases<T>(
        &self,
        numbers: &[u32],
        look: impl FnOnce(&mut dyn Iterator<Item = &blocking::Lease>) -> T,
    ) -> T {
        let leases = self.0.leases.borrow();
        look(&mut numbers.iter().filter_map(|lease| leases.get(lease)))
    }

    /// Calls a function with a set; `None` if the set's number has been freed.
    pub(crate) fn set<T>(&self, set: u32, look: impl FnOnce(&mut PortSet) -> T) -> Option<T> {
        self.0.sets.borrow_mut().get_mut(&set).map(look)
    }

    /// Stores a set, and returns its number.
    pub(crate) fn add_set(&self, set: PortSet) -> u32 {
        let number = self.0.next();
        self.0.sets.borrow_mut().insert(number, set);
        number
    }

    /// Removes a set, and returns it.
    pub(crate) fn take_set(&self, set: u32) -> Option<PortSet> {
        self.0.sets.borrow_mut().remove(&set)
    }

    /// Calls a function with the loop; `None` if the environment has ended.
    pub(crate) fn on_loop<T>(&self, call: impl FnOnce(&EventLoop) -> T) -> Option<T> {
        self.0.queue.borrow().as_ref().map(|queue| call(queue.event_loop()))
    }

    /// Stores a lease, and returns its number.
    pub(crate) fn add(&self, lease: blocking::Lease) -> u32 {
        self.0.add(lease)
    }

    /// As [`add`](Self::add), and writes the fencing token into the shared array. Returning both
    /// values in a new array would cost more than acquiring a lingering lock.
    pub(crate) fn add_with_fence(&self, lease: blocking::Lease) -> u32 {
        self.0.write_numbers(&[[number(lease.fence()), 0.0, 0.0, 0.0, 0.0]]);
        self.0.add(lease)
    }

    /// Removes a lease, and returns it.
    pub(crate) fn take(&self, lease: u32) -> Option<blocking::Lease> {
        self.0.leases.borrow_mut().remove(&lease)
    }

    /// As [`begin`](Self::begin). `begin` returns `None` for an operation that can't be cancelled.
    pub(crate) fn begin_with(
        &self,
        begin: impl FnOnce(u32, &EventLoop) -> std::result::Result<Option<Operation>, Error>,
    ) -> u32 {
        let number = self.0.next();
        // No operation begins when the environment is about to end.
        if let Some(queue) = &*self.0.queue.borrow() {
            let operation = begin(number, queue.event_loop()).unwrap_or_else(|error| {
                self.0.sender.send((number, Err(error)));
                None
            });
            self.0.add_operation(number, operation);
        }
        number
    }

    /// Registers a client to be closed when the environment ends, unless `unregister_client` is
    /// called first.
    pub(crate) fn register_client(&self, client: &blocking::Client) -> u32 {
        let number = self.0.next();
        self.0.clients.borrow_mut().insert(number, client.clone());
        number
    }

    pub(crate) fn unregister_client(&self, number: u32) {
        let client = self.0.clients.borrow_mut().remove(&number);
        drop(client);
    }

    /// The sender for the operations' outcomes.
    pub(crate) fn outcomes(&self) -> &Sender<Numbered> {
        &self.0.sender
    }
}

impl Inner {
    /// Returns a new number, never 0.
    fn next(&self) -> u32 {
        self.last.set(self.last.get().wrapping_add(1).max(1));
        self.last.get()
    }

    fn add(&self, lease: blocking::Lease) -> u32 {
        let known = self.next();
        self.leases.borrow_mut().insert(known, lease);
        known
    }

    fn add_operation(&self, number: u32, operation: Option<Operation>) {
        let mut operations = self.operations.borrow_mut();
        operations.insert(number, operation);
        if operations.len() == 1 {
            self.keep_alive(true);
        }
    }

    /// Removes an operation. Returns whether a caller waited for it.
    fn remove_operation(&self, number: u32) -> bool {
        let mut operations = self.operations.borrow_mut();
        let operation = operations.remove(&number);
        if operation.is_some() && operations.is_empty() {
            self.keep_alive(false);
        }
        drop(operations);
        operation.is_some()
    }

    /// Whether JavaScript still waits for this outcome, log record or loss. This also removes the
    /// operation.
    fn is_wanted(&self, id: u32) -> bool {
        id == 0
            || self.remove_operation(id)
            || self.leases.borrow().contains_key(&id)
            || self.sets.borrow().contains_key(&id)
    }

    fn keep_alive(&self, keep: bool) {
        if let Some(watch) = &*self.watch.borrow() {
            watch.keep_alive(keep);
        }
    }

    /// Cancels all operations, and drops their queue, as the clients would otherwise wait for
    /// responses that no loop reads. Returns false if there is no queue.
    fn stop_operations(&self) -> bool {
        let Some(_queue) = self.queue.take() else { return false };
        log::unlisten(self.listener);
        if let Some(watch) = self.watch.take() {
            watch.stop();
        }
        self.operations.take();
        true
    }

    /// Closes all clients at the same time, and waits up to [`CLOSE_TIMEOUT`] for that.
    fn close_clients(&self, begin_close: impl Fn(&blocking::Client, Box<dyn FnOnce(()) + Send>)) {
        let (closed_sender, closed) = mpsc::channel();
        for client in self.clients.borrow().values() {
            let closed_sender = closed_sender.clone();
            begin_close(client, Box::new(move |()| drop(closed_sender)));
        }
        drop(closed_sender);
        // Nothing is ever sent: the wait ends when the last sender is dropped.
        let _: std::result::Result<(), _> = closed.recv_timeout(CLOSE_TIMEOUT);
    }

    /// Ends the environment and its leases. By now, Node has run its exit handlers, stopped its
    /// workers, and finished its writes to files. It does not wait for an `unref`ed child process.
    fn shut_down(&self) {
        self.stop_operations();
        self.close_clients(blocking::Client::begin_close_after_work);
        self.clients.take();
        self.sets.take();
        self.leases.take();
    }

    /// Returns the outcomes with a waiting caller. Others are dropped, which releases their leases.
    fn fetch(&self) -> Fetched {
        let outcomes = self.queue.borrow().as_ref().map_or_default(Completions::fetch);
        let mut fetched = Fetched::default();
        for (id, outcome) in outcomes {
            // A garbage-collected lease has left `leases`, but its signal may still have a listener.
            if !self.is_wanted(id) && !matches!(outcome, Ok(Outcome::Ended(_))) {
                continue;
            }
            let mut others = |failed, other| fetched.others.push((id, failed, other));
            let nothing = [id.into(), 0.0, 0.0, 0.0, 0.0];
            match outcome {
                Ok(Outcome::Done | Outcome::Busy) => fetched.numbers.push(nothing),
                Ok(Outcome::Custom(NodeOutcome::Released(lease))) => {
                    fetched.numbers.push(nothing);
                    fetched.released.push(lease);
                }
                Ok(Outcome::Custom(NodeOutcome::SetReleased(set))) => {
                    fetched.numbers.push(nothing);
                    fetched.released_sets.push(set);
                }
                Ok(Outcome::Granted(lease)) => {
                    let (fence, waited) = (number(lease.fence()), to_millis(lease.waited()));
                    fetched.numbers.push([id.into(), 1.0, self.add(lease).into(), fence, waited]);
                }
                Ok(Outcome::Inspected(seen)) => others(false, Either10::B(seen.into())),
                Ok(Outcome::Listed(locks)) => {
                    others(false, Either10::I(locks.into_iter().map(Into::into).collect()));
                }
                Ok(Outcome::WasHeld(was_held)) => others(false, Either10::E(was_held)),
                Ok(Outcome::HeldFor(None)) => others(false, Either10::E(false)),
                Ok(Outcome::HeldFor(Some(valid))) => others(false, Either10::F(to_millis(valid))),
                Ok(Outcome::Custom(NodeOutcome::HeldLocks(held))) => {
                    others(false, Either10::J(held.into()));
                }
                Ok(Outcome::Ended(reason)) => {
                    others(false, Either10::C(reason.map(LossReason::name)));
                }
                Ok(Outcome::Custom(NodeOutcome::Log(record))) => {
                    others(false, Either10::D(record.into()));
                }
                Ok(Outcome::Custom(NodeOutcome::Detached(text))) => {
                    others(false, Either10::G(text));
                }
                Ok(Outcome::Custom(NodeOutcome::CredentialsWanted(request))) => {
                    others(false, Either10::H(request));
                }
                Err(error) => others(true, Either10::A(error.into())),
            }
        }
        fetched
    }

    /// Writes numbers into the array that JavaScript reads. Returns their count.
    #[expect(unsafe_code, reason = "the array is JavaScript's")]
    fn write_numbers(&self, numbers: &[Numbers]) -> u32 {
        let mut array = self.numbers.borrow_mut();
        // SAFETY: JavaScript runs on this thread, so it reads the array only at other times.
        let target = unsafe { array.as_mut() };
        let given = numbers.as_flattened();
        target[..given.len()].copy_from_slice(given);
        u32::try_from(numbers.len()).unwrap_or(0)
    }
}

/// The outcomes of one iteration of the event loop.
#[derive(Default)]
struct Fetched {
    numbers: Vec<Numbers>,
    others: Vec<Delivery>,
    /// Leases to drop after JavaScript has their outcome.
    released: Vec<u32>,
    /// Sets to drop, with their leases, after JavaScript has the outcome of their release.
    released_sets: Vec<u32>,
}

impl LoopCallbacks for Rc<Inner> {
    fn handle_readable(&self, env: Env) {
        let Fetched { numbers, others, mut released, released_sets } = self.fetch();
        let mut others = Some(others).filter(|others| !others.is_empty());
        let capacity = self.numbers.borrow().len() / NUMBERS_PER_OUTCOME;
        let mut rest = &numbers[..];
        while !rest.is_empty() || others.is_some() {
            let (now, later) = rest.split_at(rest.len().min(capacity));
            rest = later;
            let arguments = (self.write_numbers(now), others.take());
            if let Ok(deliver) = self.deliver.borrow_back(&env) {
                uv::call(env, deliver.raw(), arguments);
            }
        }
        for set in released_sets {
            let set = self.sets.borrow_mut().remove(&set);
            released.extend(set.into_iter().flat_map(|set| set.leases));
        }
        if !released.is_empty() {
            let mut leases = self.leases.borrow_mut();
            let released: Vec<_> =
                released.into_iter().filter_map(|lease| leases.remove(&lease)).collect();
            drop(leases);
            drop(released);
        }
    }

    fn before_sleep(&self) {
        if let Some(queue) = &*self.queue.borrow()
            && queue.event_loop().take_unsent()
        {
            queue.event_loop().flush();
        }
    }

    fn shut_down(&self) {
        Inner::shut_down(self);
    }
}
