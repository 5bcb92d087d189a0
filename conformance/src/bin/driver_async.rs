//! Drives the async API: a task for each request, all on one thread.

use std::cell::RefCell;
use std::collections::HashMap;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use fencelock::{Client, DEFAULT_TTL, LeaderWatch, Lease, Leases, Lock, Locks};
use fencelock_conformance::fenced_operations::{self, Files};
use fencelock_conformance::line::{DriverError, Fields, Message, Request, Response};
use fencelock_conformance::support::{self, AcquireArgs, JobError, boot_nanos, to_driver_error};
use fencelock_conformance::{build_election, build_lock};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::task::{JoinHandle, LocalSet};

#[derive(Default)]
struct Driver {
    clients: RefCell<HashMap<String, Client>>,
    leases: RefCell<HashMap<String, Rc<Lease>>>,
    sets: RefCell<HashMap<String, Rc<Leases>>>,
    watches: RefCell<HashMap<String, LeaderWatch>>,
    files: Files,
    /// The cancel signal of each running request, by request id.
    cancelled: RefCell<HashMap<u64, Arc<Notify>>>,
    /// The running `once` jobs and bodies of scopes, by id. Sending `true` finishes a job, and `false` fails it.
    jobs: RefCell<HashMap<String, oneshot::Sender<bool>>>,
    /// The calls of `with` whose bodies run, by the id of their lease.
    scopes: RefCell<HashMap<String, Scope>>,
}

/// A call of `with`, whose body lasts until `leave` is dropped.
struct Scope {
    leave: oneshot::Sender<()>,
    result: JoinHandle<Result<(), fencelock::Error>>,
}

impl Scope {
    /// Ends the body, and returns the result of `with`.
    async fn end(self) -> Result<(), DriverError> {
        drop(self.leave);
        let result = self.result.await.map_err(|e| DriverError::usage(e.to_string()))?;
        result.map_err(|e| to_driver_error(&e))
    }
}

fn main() -> io::Result<()> {
    support::init_logging();
    let (send, requests) = mpsc::unbounded_channel();
    thread::spawn(move || {
        for line in io::stdin().lines().map_while(Result::ok) {
            if send.send(line).is_err() {
                return;
            }
        }
    });
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    LocalSet::new().block_on(&runtime, serve(requests));
    Ok(())
}

async fn serve(mut requests: mpsc::UnboundedReceiver<String>) {
    let driver = Rc::new(Driver::default());
    while let Some(line) = requests.recv().await {
        let request = match Request::parse(&line) {
            Ok(request) => request,
            Err(problem) => {
                support::send_message(&Message::Response(0, Err(DriverError::usage(problem))));
                continue;
            }
        };
        if request.op == "exit" {
            return support::send_message(&Message::Response(request.id, Ok(Fields::default())));
        }
        let cancelled = Arc::new(Notify::new());
        let id = request.id;
        driver.cancelled.borrow_mut().insert(id, cancelled.clone());
        let driver = driver.clone();
        tokio::task::spawn_local(async move {
            let response = tokio::select! {
                biased;
                // This drops the other future, which is how Rust cancels a call.
                () = cancelled.notified() => Err(DriverError {
                    kind: "cancelled".to_owned(),
                    fields: Fields::default(),
                }),
                response = driver.execute(&request) => response,
            };
            driver.cancelled.borrow_mut().remove(&id);
            support::send_message(&Message::Response(id, response));
        });
    }
}

impl Driver {
    #[expect(clippy::too_many_lines, reason = "a branch for each command")]
    async fn execute(&self, request: &Request) -> Response {
        let fields = &request.fields;
        let ok = Ok(Fields::default());
        if let Some((set, index)) = support::set_member(fields) {
            return on_member(&request.op, &*self.set(set)?, index).await;
        }
        match request.op.as_str() {
            "hello" => Ok(Fields::default()
                .with("name", "rust-async")
                .with("can", "apart,block,cancel,drop,exact_cancel")),
            "connect" => {
                let url = fields.text("url").map_err(DriverError::usage)?;
                let options = support::client_options(fields)?;
                let client = match fields.get("lazy") {
                    Some(_) => Client::lazy(url, options),
                    None => Client::connect_with(url, options).await,
                };
                let client = client.map_err(|e| to_driver_error(&e))?;
                self.clients.borrow_mut().insert(required_text(fields, "client")?, client);
                ok
            }
            "close" => {
                self.client(&required_text(fields, "client")?)?.close().await;
                ok
            }
            "acquire" if fields.get("scoped").is_some() => self.enter_scope(fields).await,
            "acquire" => {
                let args = AcquireArgs::read(fields)?;
                let lease = acquire(&self.lock(&args)?, args.timeout).await?;
                Ok(self.store_lease(required_text(fields, "lease")?, lease))
            }
            "try" => match self.lock(&AcquireArgs::read(fields)?)?.try_acquire().await {
                Ok(Some(lease)) => Ok(self.store_lease(required_text(fields, "lease")?, lease)),
                Ok(None) => Ok(Fields::default().with("busy", 1)),
                Err(error) => Err(to_driver_error(&error)),
            },
            "detach" => {
                let (at, keep) = (boot_nanos(), fields.millis("keep").map_err(DriverError::usage)?);
                let text =
                    self.lease(fields)?.detach(keep).await.map_err(|e| to_driver_error(&e))?;
                Ok(Fields::default().with("at", at).with("text", text))
            }
            "adopt" => {
                let (args, text) = support::adoption(fields)?;
                let lease = self.lock(&args)?.adopt(text).await.map_err(|e| to_driver_error(&e))?;
                Ok(self.store_lease(required_text(fields, "lease")?, lease))
            }
            "campaign" => {
                let args = AcquireArgs::read(fields)?;
                let election = build_election!(self.client(&args.client)?, args, fields);
                let lease = election.campaign().await.map_err(|e| to_driver_error(&e))?;
                Ok(self.store_lease(required_text(fields, "lease")?, lease))
            }
            "watch" => {
                let args = AcquireArgs::read(fields)?;
                let watch = self.client(&args.client)?.election(args.name).watch();
                self.watches.borrow_mut().insert(required_text(fields, "watch")?, watch);
                ok
            }
            "changed" => {
                let id = required_text(fields, "watch")?;
                let watch = self.watches.borrow_mut().remove(&id);
                let mut watch = watch.ok_or_else(|| DriverError::usage("no such watch"))?;
                let leader = watch.changed().await.map_err(|e| to_driver_error(&e))?;
                self.watches.borrow_mut().insert(id, watch);
                Ok(support::leader_fields(leader))
            }
            "fenced" if fields.get("set").is_some() => fenced_operations::run(
                Some(self.set(&required_text(fields, "set")?)?.fenced()),
                fields,
            ),
            op @ ("fenced" | "open_file" | "read_file" | "replace_file") => {
                let lease = fields.get("lease").map(|_| self.lease(fields)).transpose()?;
                if op == "fenced" {
                    return fenced_operations::run(lease.as_deref().map(Lease::fenced), fields);
                }
                self.files.execute(
                    op,
                    fields,
                    lease.map(|lease| move |path: &str| lease.fenced_file(path)),
                )
            }
            "set_section" => self.set_section(fields).await,
            "set_scope" => self.set_scope(fields).await,
            "check_set" => {
                let set = self.set(&required_text(fields, "set")?)?;
                set.check().map_err(|e| to_driver_error(&e)).and(ok)
            }
            "release_set" => {
                let set = self.take_set(&required_text(fields, "set")?);
                let set = set.ok_or_else(|| DriverError::usage("no such set, or it is in use"))?;
                set.release().await.map_err(|e| to_driver_error(&e)).and(ok)
            }
            "together" => self.together(fields).await,
            "once" => self.once(fields).await,
            "finish" => {
                let job = self.jobs.borrow_mut().remove(&required_text(fields, "lease")?);
                let is_done = fields.get("failed").is_none();
                job.and_then(|job| job.send(is_done).ok())
                    .ok_or_else(|| DriverError::usage("no job"))?;
                ok
            }
            "cancel" => {
                let request = fields.number("request").map_err(DriverError::usage)?;
                if let Some(cancelled) = self.cancelled.borrow().get(&request) {
                    cancelled.notify_one();
                }
                ok
            }
            "held" => {
                let (at, lease) = (boot_nanos(), self.lease(fields)?);
                let fields = support::lease_fields(at, lease.fence(), lease.remaining());
                Ok(fields.with("held", u8::from(lease.is_held())))
            }
            "check" => self.lease(fields)?.check().map_err(|e| to_driver_error(&e)).and(ok),
            "renew" => self.lease(fields)?.renew().await.map_err(|e| to_driver_error(&e)).and(ok),
            "release" => {
                let at = boot_nanos();
                self.take_lease(fields)?.release().await.map_err(|e| to_driver_error(&e))?;
                Ok(Fields::default().with("at", at))
            }
            "leave" => {
                let at = boot_nanos();
                self.leave(fields).await?;
                Ok(Fields::default().with("at", at))
            }
            "drop" => {
                let at = boot_nanos();
                drop(self.take_lease(fields)?);
                Ok(Fields::default().with("at", at))
            }
            "inspect" => {
                let client = self.client(&required_text(fields, "client")?)?;
                let name = fields.text("name").map_err(DriverError::usage)?;
                let inspection = client.inspect(name).await.map_err(|e| to_driver_error(&e))?;
                Ok(support::inspection_fields(&inspection))
            }
            "list" => self.list(fields).await,
            op @ ("measure" | "measurements") => Ok(support::measure(op)),
            "force_release" => {
                let client = self.client(&required_text(fields, "client")?)?;
                let name = fields.text("name").map_err(DriverError::usage)?;
                let was_held = client.force_release(name).await.map_err(|e| to_driver_error(&e))?;
                Ok(Fields::default().with("was_held", u8::from(was_held)))
            }
            "sections" => self.sections(fields).await,
            "block" => {
                // Blocks the whole runtime, as a long computation in a task would.
                thread::sleep(fields.millis("ms").map_err(DriverError::usage)?.unwrap_or_default());
                ok
            }
            op => Err(DriverError::usage(format!("no operation {op}"))),
        }
    }

    fn client(&self, client: &str) -> Result<Client, DriverError> {
        let found = self.clients.borrow().get(client).cloned();
        found.ok_or_else(|| DriverError::usage("no such client"))
    }

    fn lock(&self, args: &AcquireArgs) -> Result<Lock, DriverError> {
        let client = self.client(&args.client)?;
        Ok(build_lock!(client, args))
    }

    fn lease(&self, fields: &Fields) -> Result<Rc<Lease>, DriverError> {
        let found = self.leases.borrow().get(&required_text(fields, "lease")?).cloned();
        found.ok_or_else(|| DriverError::usage("no such lease"))
    }

    /// Removes a lease from the map, for calls such as `release` that consume it.
    fn take_lease(&self, fields: &Fields) -> Result<Lease, DriverError> {
        let lease = self.leases.borrow_mut().remove(&required_text(fields, "lease")?);
        lease
            .and_then(Rc::into_inner)
            .ok_or_else(|| DriverError::usage("no such lease, or it is in use"))
    }

    fn store_lease(&self, id: String, lease: Lease) -> Fields {
        let fields = support::lease_fields(boot_nanos(), lease.fence(), lease.remaining())
            .with("replicas", lease.replicas())
            .with("waited", lease.waited().as_nanos())
            .with("slot", lease.slot());
        let (lost, lease_id) = (lease.lost(), id.clone());
        tokio::task::spawn_local(async move { support::send_lost(&lease_id, lost.await) });
        self.leases.borrow_mut().insert(id, Rc::new(lease));
        fields
    }

    /// Calls `with`, and responds once its body runs. The lease then accepts only `leave`.
    async fn enter_scope(&self, fields: &Fields) -> Response {
        let lock = self.lock(&AcquireArgs::read(fields)?)?;
        let (enter, entered) = oneshot::channel();
        let (leave, left) = oneshot::channel();
        let result = tokio::task::spawn_local(lock.with(async move |lease: &Lease| {
            drop(enter.send(support::lease_fields(boot_nanos(), lease.fence(), lease.remaining())));
            let _ = left.await;
            Ok(())
        }));
        let scope = Scope { leave, result };
        let Ok(response) = entered.await else {
            return scope.end().await.and(Err(DriverError::usage("the body did not run")));
        };
        self.scopes.borrow_mut().insert(required_text(fields, "lease")?, scope);
        Ok(response)
    }

    async fn leave(&self, fields: &Fields) -> Result<(), DriverError> {
        let scope = self.scopes.borrow_mut().remove(&required_text(fields, "lease")?);
        match scope {
            Some(scope) => scope.end().await,
            None => self.take_lease(fields)?.leave().await.map_err(|e| to_driver_error(&e)),
        }
    }

    async fn together(&self, fields: &Fields) -> Response {
        let args = AcquireArgs::read(fields)?;
        let (client, first) = (self.client(&args.client)?, self.lock(&args)?);
        let other = client.lock(fields.text("with").map_err(DriverError::usage)?);
        let mut acquire = client.lock_all([first, other]).acquire();
        if let Some(time) = args.timeout {
            acquire = acquire.timeout(time);
        }
        for (id, lease) in
            ["lease", "other"].iter().zip(acquire.await.map_err(|e| to_driver_error(&e))?)
        {
            self.store_lease(required_text(fields, id)?, lease);
        }
        Ok(Fields::default())
    }

    async fn set_section(&self, fields: &Fields) -> Response {
        let mut args = AcquireArgs::read(fields)?;
        let stem = args.name.clone();
        let mut locks = Vec::new();
        for at in 0..fields.number("n").map_err(DriverError::usage)? {
            args.name = format!("{stem}{at}");
            locks.push(self.lock(&args)?);
        }
        let all = self.client(&args.client)?.lock_all(locks);
        let leases = all.acquire().await.map_err(|e| to_driver_error(&e))?;
        leases.release().await.map(|()| Fields::default()).map_err(|e| to_driver_error(&e))
    }

    fn set(&self, id: &str) -> Result<Rc<Leases>, DriverError> {
        self.sets.borrow().get(id).cloned().ok_or_else(|| DriverError::usage("no such set"))
    }

    /// Removes a set from the map, for the calls that consume it.
    fn take_set(&self, id: &str) -> Option<Leases> {
        self.sets.borrow_mut().remove(id).and_then(Rc::into_inner)
    }

    /// The locks that `set_scope` names.
    fn set_locks(&self, fields: &Fields) -> Result<Locks, DriverError> {
        let client = self.client(&required_text(fields, "client")?)?;
        let ttl = fields.millis("ttl").map_err(DriverError::usage)?.unwrap_or(DEFAULT_TTL);
        let names = required_text(fields, "names")?;
        Ok(client.lock_all(names.split(',').map(|name| client.lock(name).ttl(ttl))))
    }

    async fn set_scope(&self, fields: &Fields) -> Response {
        let id = required_text(fields, "set")?;
        let set = self.set_locks(fields)?.acquire().await.map_err(|e| to_driver_error(&e))?;
        let (lost, fence) = (set.lost(), set[0].fence());
        let (end, mut ended) = oneshot::channel();
        self.jobs.borrow_mut().insert(id.clone(), end);
        self.sets.borrow_mut().insert(id.clone(), Rc::new(set));
        support::send_working(&id, fence);
        let ending = tokio::select! {
            ending = &mut ended => ending,
            reason = lost => {
                let error = self.set(&id)?.check().err();
                let lock = error.as_ref().and_then(fencelock::Error::lock);
                support::send_set_lost(&id, lock.unwrap_or_default(), reason);
                ended.await
            }
        };
        let left = match self.take_set(&id) {
            Some(set) => set.leave().await,
            None => Ok(()),
        };
        support::set_scope_response(ending == Ok(true), left)
    }

    async fn once(&self, fields: &Fields) -> Response {
        let (id, args) = (required_text(fields, "lease")?, AcquireArgs::read(fields)?);
        let job = async |lease: &Lease| {
            let (end, ended) = oneshot::channel();
            self.jobs.borrow_mut().insert(id.clone(), end);
            support::send_working(&id, lease.fence());
            if ended.await == Ok(true) { Ok(()) } else { Err(JobError::Failed) }
        };
        let client = self.client(&args.client)?;
        if let Some(period) = fields.millis("every").map_err(DriverError::usage)? {
            let every = client.every(&args.name, period);
            let every = if let Some(ttl) = args.ttl { every.ttl(ttl) } else { every };
            return support::once_fields(&every.run(job).await);
        }
        let once = client.once(&args.name, fields.text("tick").map_err(DriverError::usage)?);
        let once = if let Some(ttl) = args.ttl { once.ttl(ttl) } else { once };
        let once = if let Some(time) = args.timeout { once.timeout(time) } else { once };
        support::once_fields(&once.run(job).await)
    }

    async fn list(&self, fields: &Fields) -> Response {
        let client = self.client(&required_text(fields, "client")?)?;
        let limit = fields.get("limit").map_or(Ok(1000), str::parse).map_err(DriverError::usage)?;
        let locks = client.list(fields.get("pattern").unwrap_or("*"), limit).await;
        Ok(support::listing_fields(&locks.map_err(|e| to_driver_error(&e))?))
    }

    /// Acquires and releases the lock `n` times, as fast as possible.
    async fn sections(&self, fields: &Fields) -> Response {
        let args = AcquireArgs::read(fields)?;
        let lock = self.lock(&args)?;
        let mut spans = Vec::new();
        for _ in 0..fields.number("n").map_err(DriverError::usage)? {
            let lease = acquire(&lock, args.timeout).await?;
            let (fence, from, until) = (lease.fence(), boot_nanos(), boot_nanos());
            lease.release().await.map_err(|e| to_driver_error(&e))?;
            spans.push(format!("{fence}:{from}:{until}"));
        }
        Ok(Fields::default().with("spans", spans.join(",")))
    }
}

async fn acquire(lock: &Lock, timeout: Option<Duration>) -> Result<Lease, DriverError> {
    let mut acquire = lock.acquire();
    if let Some(time) = timeout {
        acquire = acquire.timeout(time);
    }
    acquire.await.map_err(|e| to_driver_error(&e))
}

/// Handles `held`, `check` and `release` for one lease of a set.
async fn on_member(op: &str, set: &Leases, index: usize) -> Response {
    let at = boot_nanos();
    let lease = &set[index];
    let result = match op {
        "held" => {
            let fields = support::lease_fields(at, lease.fence(), lease.remaining());
            return Ok(fields.with("held", u8::from(lease.is_held())));
        }
        "check" => lease.check(),
        "release" => set.release_at(index).await,
        op => return Err(DriverError::usage(format!("no operation {op} for a set's lease"))),
    };
    result.map(|()| Fields::default().with("at", at)).map_err(|e| to_driver_error(&e))
}

fn required_text(fields: &Fields, key: &str) -> Result<String, DriverError> {
    fields.text(key).map(ToOwned::to_owned).map_err(DriverError::usage)
}
