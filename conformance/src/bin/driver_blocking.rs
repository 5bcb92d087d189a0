//! Drives `fencelock::blocking`: a thread for each request.

use std::collections::HashMap;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::thread;

use fencelock::DEFAULT_TTL;
use fencelock::blocking::{Client, LeaderWatch, Lease, Leases, Lock, Locks};
use fencelock_conformance::fenced_operations::{self, Files};
use fencelock_conformance::line::{DriverError, Fields, Message, Request, Response};
use fencelock_conformance::support::{
    self, AcquireArgs, CAN_FORK, JobError, boot_nanos, lock_mutex, to_driver_error,
};
use fencelock_conformance::{build_election, build_lock};

#[derive(Default)]
struct Driver {
    clients: Mutex<HashMap<String, Client>>,
    leases: Mutex<HashMap<String, Arc<Lease>>>,
    sets: Mutex<HashMap<String, Arc<Leases>>>,
    watches: Mutex<HashMap<String, LeaderWatch>>,
    files: Files,
    /// The cancel flag of each running request, by request id.
    cancelled: Mutex<HashMap<u64, Arc<AtomicBool>>>,
    /// The running `once` jobs and bodies of scopes, by id. Sending `true` finishes a job, and `false` fails it.
    jobs: Mutex<HashMap<String, mpsc::Sender<bool>>>,
}

fn main() {
    support::init_logging();
    let driver = Arc::new(Driver::default());
    for line in io::stdin().lines().map_while(Result::ok) {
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
        // Registered before the thread starts, so that a `cancel` on the next line finds it.
        let cancelled = Arc::<AtomicBool>::default();
        lock_mutex(&driver.cancelled).insert(request.id, cancelled.clone());
        let driver = driver.clone();
        thread::spawn(move || {
            let response = driver.execute(&request, &cancelled);
            lock_mutex(&driver.cancelled).remove(&request.id);
            support::send_message(&Message::Response(request.id, response));
        });
    }
}

impl Driver {
    #[expect(clippy::too_many_lines, reason = "a branch for each command")]
    fn execute(&self, request: &Request, cancelled: &AtomicBool) -> Response {
        let fields = &request.fields;
        let ok = Ok(Fields::default());
        if let Some((set, index)) = support::set_member(fields) {
            return on_member(&request.op, &self.set(set)?[index]);
        }
        match request.op.as_str() {
            "hello" => Ok(Fields::default().with("name", "rust-blocking").with(
                "can",
                format!(
                    "apart,cancel,drop,each_loss,exact_cancel,{CAN_FORK}read_files,release_twice"
                ),
            )),
            "connect" => {
                let url = fields.text("url").map_err(DriverError::usage)?;
                let options = support::client_options(fields)?;
                let client = match fields.get("lazy") {
                    Some(_) => Client::lazy(url, options),
                    None => Client::connect_with(url, options),
                };
                let client = client.map_err(|e| to_driver_error(&e))?;
                lock_mutex(&self.clients).insert(required_text(fields, "client")?, client);
                ok
            }
            "close" => {
                self.client(&required_text(fields, "client")?)?.close();
                ok
            }
            "acquire" | "try" => {
                let args = AcquireArgs::read(fields)?;
                let lock = self.lock(&args)?;
                let mut interrupt = || cancelled.load(Ordering::Acquire);
                let lease = if request.op == "try" {
                    lock.try_acquire_with(None, Some(&mut interrupt))
                } else {
                    lock.acquire_with(args.timeout, Some(&mut interrupt)).map(Some)
                };
                match lease.map_err(|e| to_driver_error(&e))? {
                    Some(lease) => Ok(self.store_lease(required_text(fields, "lease")?, lease)),
                    None => Ok(Fields::default().with("busy", 1)),
                }
            }
            "detach" => {
                let (at, keep) = (boot_nanos(), fields.millis("keep").map_err(DriverError::usage)?);
                let text = self.lease(fields)?.detach(keep).map_err(|e| to_driver_error(&e))?;
                Ok(Fields::default().with("at", at).with("text", text))
            }
            "adopt" => {
                let (args, text) = support::adoption(fields)?;
                let lease = self.lock(&args)?.adopt(text).map_err(|e| to_driver_error(&e))?;
                Ok(self.store_lease(required_text(fields, "lease")?, lease))
            }
            "campaign" => {
                let args = AcquireArgs::read(fields)?;
                let election = build_election!(self.client(&args.client)?, args, fields);
                let lease = election.campaign().map_err(|e| to_driver_error(&e))?;
                Ok(self.store_lease(required_text(fields, "lease")?, lease))
            }
            "watch" => {
                let args = AcquireArgs::read(fields)?;
                let watch = self.client(&args.client)?.election(args.name).watch();
                lock_mutex(&self.watches).insert(required_text(fields, "watch")?, watch);
                ok
            }
            "changed" => {
                let id = required_text(fields, "watch")?;
                let watch = lock_mutex(&self.watches).remove(&id);
                let mut watch = watch.ok_or_else(|| DriverError::usage("no such watch"))?;
                let leader = watch.changed().map_err(|e| to_driver_error(&e))?;
                lock_mutex(&self.watches).insert(id, watch);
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
            "set_section" => self.set_section(fields),
            "set_scope" => self.set_scope(fields),
            op @ ("check_set" | "release_set") => {
                let set = self.set(&required_text(fields, "set")?)?;
                let result = if op == "check_set" { set.check() } else { set.release() };
                result.map_err(|e| to_driver_error(&e)).and(ok)
            }
            "together" => self.together(fields),
            "once" => self.once(fields),
            "finish" => {
                let job = lock_mutex(&self.jobs).remove(&required_text(fields, "lease")?);
                let is_done = fields.get("failed").is_none();
                job.and_then(|job| job.send(is_done).ok())
                    .ok_or_else(|| DriverError::usage("no job"))?;
                ok
            }
            "cancel" => {
                let request = fields.number("request").map_err(DriverError::usage)?;
                if let Some(cancelled) = lock_mutex(&self.cancelled).get(&request) {
                    cancelled.store(true, Ordering::Release);
                }
                ok
            }
            "held" => {
                let (at, lease) = (boot_nanos(), self.lease(fields)?);
                let fields = support::lease_fields(at, lease.fence(), lease.remaining());
                Ok(fields.with("held", u8::from(lease.is_held())))
            }
            "check" => self.lease(fields)?.check().map_err(|e| to_driver_error(&e)).and(ok),
            "renew" => self.lease(fields)?.renew().map_err(|e| to_driver_error(&e)).and(ok),
            op @ ("release" | "leave") => {
                let (at, lease) = (boot_nanos(), self.lease(fields)?);
                let ended = if op == "leave" { lease.leave() } else { lease.release() };
                ended.map_err(|e| to_driver_error(&e))?;
                Ok(Fields::default().with("at", at))
            }
            "drop" => {
                let at = boot_nanos();
                let lease = lock_mutex(&self.leases).remove(&required_text(fields, "lease")?);
                drop(lease);
                Ok(Fields::default().with("at", at))
            }
            "inspect" => {
                let client = self.client(&required_text(fields, "client")?)?;
                let inspection = client
                    .inspect(fields.text("name").map_err(DriverError::usage)?)
                    .map_err(|e| to_driver_error(&e))?;
                Ok(support::inspection_fields(&inspection))
            }
            "list" => self.list(fields),
            op @ ("measure" | "measurements") => Ok(support::measure(op)),
            "force_release" => {
                let client = self.client(&required_text(fields, "client")?)?;
                let name = fields.text("name").map_err(DriverError::usage)?;
                let was_held = client.force_release(name).map_err(|e| to_driver_error(&e))?;
                Ok(Fields::default().with("was_held", u8::from(was_held)))
            }
            "sections" => self.sections(fields),
            "read_files" => {
                support::read_files(fields.text("dir").map_err(DriverError::usage)?.as_ref());
                ok
            }
            "fork" => {
                let lease = self.lease(fields)?;
                let args = AcquireArgs::read(fields)?;
                let lock = self.lock(&args)?;
                support::run_in_child(|| check_in_child(&lease, &lock))
            }
            op => Err(DriverError::usage(format!("no operation {op}"))),
        }
    }

    fn client(&self, client: &str) -> Result<Client, DriverError> {
        let found = lock_mutex(&self.clients).get(client).cloned();
        found.ok_or_else(|| DriverError::usage("no such client"))
    }

    fn lock(&self, args: &AcquireArgs) -> Result<Lock, DriverError> {
        let client = self.client(&args.client)?;
        Ok(build_lock!(client, args))
    }

    fn lease(&self, fields: &Fields) -> Result<Arc<Lease>, DriverError> {
        let found = lock_mutex(&self.leases).get(&required_text(fields, "lease")?).cloned();
        found.ok_or_else(|| DriverError::usage("no such lease"))
    }

    fn store_lease(&self, id: String, lease: Lease) -> Fields {
        let fields = support::lease_fields(boot_nanos(), lease.fence(), lease.remaining())
            .with("replicas", lease.replicas())
            .with("waited", lease.waited().as_nanos())
            .with("slot", lease.slot());
        let lease_id = id.clone();
        lease.on_lost(move |reason| support::send_lost(&lease_id, reason));
        lock_mutex(&self.leases).insert(id, Arc::new(lease));
        fields
    }

    fn together(&self, fields: &Fields) -> Response {
        let args = AcquireArgs::read(fields)?;
        let (client, first) = (self.client(&args.client)?, self.lock(&args)?);
        let other = client.lock(fields.text("with").map_err(DriverError::usage)?);
        let locks = client.lock_all([first, other]);
        let leases = match args.timeout {
            Some(time) => locks.acquire_timeout(time),
            None => locks.acquire(),
        };
        for (id, lease) in ["lease", "other"].iter().zip(leases.map_err(|e| to_driver_error(&e))?) {
            self.store_lease(required_text(fields, id)?, lease);
        }
        Ok(Fields::default())
    }

    fn set_section(&self, fields: &Fields) -> Response {
        let mut args = AcquireArgs::read(fields)?;
        let stem = args.name.clone();
        let mut locks = Vec::new();
        for at in 0..fields.number("n").map_err(DriverError::usage)? {
            args.name = format!("{stem}{at}");
            locks.push(self.lock(&args)?);
        }
        let all = self.client(&args.client)?.lock_all(locks);
        let released = all.acquire().and_then(|leases| leases.release());
        released.map(|()| Fields::default()).map_err(|e| to_driver_error(&e))
    }

    fn set(&self, id: &str) -> Result<Arc<Leases>, DriverError> {
        lock_mutex(&self.sets).get(id).cloned().ok_or_else(|| DriverError::usage("no such set"))
    }

    /// The locks that `set_scope` names.
    fn set_locks(&self, fields: &Fields) -> Result<Locks, DriverError> {
        let client = self.client(&required_text(fields, "client")?)?;
        let ttl = fields.millis("ttl").map_err(DriverError::usage)?.unwrap_or(DEFAULT_TTL);
        let names = required_text(fields, "names")?;
        Ok(client.lock_all(names.split(',').map(|name| client.lock(name).ttl(ttl))))
    }

    fn set_scope(&self, fields: &Fields) -> Response {
        let id = required_text(fields, "set")?;
        let leases = self.set_locks(fields)?.acquire().map_err(|e| to_driver_error(&e))?;
        let set = Arc::new(leases);
        let set_id = id.clone();
        set.on_lost(move |lock, reason| support::send_set_lost(&set_id, lock, reason));
        let (end, ended) = mpsc::channel();
        lock_mutex(&self.jobs).insert(id.clone(), end);
        lock_mutex(&self.sets).insert(id.clone(), set.clone());
        support::send_working(&id, set[0].fence());
        let is_body_done = ended.recv() == Ok(true);
        lock_mutex(&self.sets).remove(&id);
        support::set_scope_response(is_body_done, set.leave())
    }

    fn once(&self, fields: &Fields) -> Response {
        let (id, args) = (required_text(fields, "lease")?, AcquireArgs::read(fields)?);
        let job = |lease: &Lease| {
            let (end, ended) = mpsc::channel();
            lock_mutex(&self.jobs).insert(id.clone(), end);
            support::send_working(&id, lease.fence());
            if ended.recv() == Ok(true) { Ok(()) } else { Err(JobError::Failed) }
        };
        let client = self.client(&args.client)?;
        if let Some(period) = fields.millis("every").map_err(DriverError::usage)? {
            let every = client.every(&args.name, period);
            let every = if let Some(ttl) = args.ttl { every.ttl(ttl) } else { every };
            return support::once_fields(&every.run(job));
        }
        let once = client.once(&args.name, fields.text("tick").map_err(DriverError::usage)?);
        let once = if let Some(ttl) = args.ttl { once.ttl(ttl) } else { once };
        let once = if let Some(time) = args.timeout { once.timeout(time) } else { once };
        support::once_fields(&once.run(job))
    }

    fn list(&self, fields: &Fields) -> Response {
        let client = self.client(&required_text(fields, "client")?)?;
        let limit = fields.get("limit").map_or(Ok(1000), str::parse).map_err(DriverError::usage)?;
        let locks = client.list(fields.get("pattern").unwrap_or("*"), limit);
        Ok(support::listing_fields(&locks.map_err(|e| to_driver_error(&e))?))
    }

    /// Acquires and releases the lock `n` times, as fast as possible.
    fn sections(&self, fields: &Fields) -> Response {
        let args = AcquireArgs::read(fields)?;
        let lock = self.lock(&args)?;
        let mut spans = Vec::new();
        for _ in 0..fields.number("n").map_err(DriverError::usage)? {
            let lease = lock.acquire_with(args.timeout, None).map_err(|e| to_driver_error(&e))?;
            let from = boot_nanos();
            let until = boot_nanos();
            lease.release().map_err(|e| to_driver_error(&e))?;
            spans.push(format!("{}:{from}:{until}", lease.fence()));
        }
        Ok(Fields::default().with("spans", spans.join(",")))
    }
}

/// Handles `held`, `check` and `release` for one lease of a set.
fn on_member(op: &str, lease: &Lease) -> Response {
    let at = boot_nanos();
    let result = match op {
        "held" => {
            let fields = support::lease_fields(at, lease.fence(), lease.remaining());
            return Ok(fields.with("held", u8::from(lease.is_held())));
        }
        "check" => lease.check(),
        "release" => lease.release(),
        op => return Err(DriverError::usage(format!("no operation {op} for a set's lease"))),
    };
    result.map(|()| Fields::default().with("at", at)).map_err(|e| to_driver_error(&e))
}

fn required_text(fields: &Fields, key: &str) -> Result<String, DriverError> {
    fields.text(key).map(ToOwned::to_owned).map_err(DriverError::usage)
}

/// Runs in a forked child, where the parent's lease must be lost and the client must still work.
fn check_in_child(parents: &Lease, lock: &Lock) -> Response {
    let mut fields = Fields::default().with("held", u8::from(parents.is_held()));
    for (what, result) in [("check", parents.check()), ("release", parents.release())] {
        let reason = result.err().and_then(|error| error.loss());
        fields = fields.with(what, reason.map_or("none", fencelock::LossReason::name));
    }
    let lease = lock.acquire().map_err(|e| to_driver_error(&e))?;
    let fence = lease.fence();
    lease.release().map_err(|e| to_driver_error(&e))?;
    Ok(fields.with("fence", fence))
}
