//! The records through which the module returns events and results to the host.

use std::time::Duration;

use fencelock::Error;
use fencelock::portable::{Address, Client, Event, Holder, HostTls, Inspection, Step};
use serde_json::{Value, json};

/// One event for the host, 32 bytes.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
pub(crate) struct Record {
    pub(crate) number: f64,
    pub(crate) kind: u32,
    /// The number of the call, connection or lease that the record is about.
    pub(crate) subject: u32,
    pub(crate) detail: u32,
    pub(crate) text: *const u8,
    pub(crate) length: usize,
    pub(crate) more: u32,
}

/// The result of `take_records`: the [`Records`], and when the host must wake the client.
#[repr(C)]
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) wake_at: f64,
    pub(crate) records: *const Record,
    pub(crate) count: usize,
    pub(crate) takeover_at: f64,
}

/// The kinds of records.
pub(crate) mod kind {
    pub(crate) const CONNECT: u32 = 1;
    pub(crate) const CLOSE: u32 = 2;
    pub(crate) const WRITE: u32 = 3;
    pub(crate) const ACQUIRED: u32 = 4;
    pub(crate) const DONE: u32 = 5;
    pub(crate) const BUSY: u32 = 6;
    pub(crate) const FAILED: u32 = 7;
    pub(crate) const LOST: u32 = 8;
    pub(crate) const TOLD: u32 = 9;
    pub(crate) const LOG: u32 = 10;
    pub(crate) const START_TLS: u32 = 11;
    pub(crate) const WAKE: u32 = 12;
    pub(crate) const CREDENTIALS: u32 = 13;
    pub(crate) const HOLDER: u32 = 14;
    pub(crate) const MEMBER_LOST: u32 = 15;
}

impl Record {
    pub(crate) fn new(kind: u32, subject: u32) -> Self {
        Self { number: 0.0, kind, subject, detail: 0, text: std::ptr::null(), length: 0, more: 0 }
    }

    /// Builds the record that ends a call by owner tokens. The tokens held `count` locks, all of
    /// which last for `valid`. The record has that time in ms, and infinity for `Duration::MAX`.
    fn held(call: u32, count: u32, valid: Duration) -> Self {
        let number = if valid == Duration::MAX { f64::INFINITY } else { valid.as_secs_f64() * 1e3 };
        Self { number, detail: count, ..Self::new(kind::DONE, call) }
    }

    /// Builds the result of `group_step`.
    pub(crate) fn step(step: Step, wait: Option<Duration>) -> Self {
        let (detail, position) = match step {
            Step::Done => (0, 0),
            Step::Take(position) => (1, u32::try_from(position).unwrap_or(u32::MAX)),
            Step::Release => (2, 0),
        };
        let number = wait.map_or(f64::INFINITY, |wait| wait.as_secs_f64() * 1e3);
        Self { number, detail, ..Self::new(kind::DONE, position) }
    }
}

/// Records, with the texts that they point to.
#[derive(Debug)]
pub(crate) struct Records {
    pub(crate) all: Vec<Record>,
    texts: Vec<Vec<u8>>,
}

impl Records {
    pub(crate) const fn new() -> Self {
        Self { all: Vec::new(), texts: Vec::new() }
    }

    pub(crate) fn clear(&mut self) {
        self.all.clear();
        self.texts.clear();
    }

    /// Adds a record, and keeps its text alive until the next `clear`.
    pub(crate) fn add(&mut self, record: Record, text: impl Into<Vec<u8>>) {
        let text = text.into();
        // Moving the `Vec` does not move its heap bytes, so the pointer stays valid.
        self.all.push(Record { text: text.as_ptr(), length: text.len(), ..record });
        self.texts.push(text);
    }

    /// Adds a record for an error. Its text is the message, followed by the lock's name.
    pub(crate) fn add_error(&mut self, subject: u32, error: &Error) {
        let lock = error.lock().unwrap_or("");
        let loss = error.loss().map_or(0, |loss| loss as u32);
        let marks = u32::from(error.is_retryable()) + 2 * u32::from(error.is_ambiguous());
        let marks = marks + 128 * u32::from(error.outage_code() == Some("OOM"));
        let more = marks + 4 * error.detail().map_or(0, |detail| detail as u32) + 256 * loss;
        let detail = error.kind().code().unsigned_abs();
        let number = f64::from(u32::try_from(lock.len()).unwrap_or(0));
        let record = Record { number, detail, more, ..Record::new(kind::FAILED, subject) };
        self.add(record, format!("{error}{lock}"));
    }

    pub(crate) fn event(&mut self, event: Event, client: &Client) {
        let tls = client.tls();
        let record = match event {
            Event::Connect { connection, place, is_private, probes_often } => {
                let skip = client.addresses_to_skip(connection);
                let tls = tls.filter(|_| is_private);
                let address = address_as_json(&place, skip, probes_often, tls);
                return self.add(Record::new(kind::CONNECT, connection), address.to_string());
            }
            Event::StartTls { connection, host } => {
                let Some(tls) = tls else { unreachable!("a protocol starts TLS without settings") };
                let settings = tls_as_json(tls, &host);
                return self.add(Record::new(kind::START_TLS, connection), settings.to_string());
            }
            Event::Close(connection) => Record::new(kind::CLOSE, connection),
            Event::Reset(connection) => {
                Record { detail: 1, ..Record::new(kind::CLOSE, connection) }
            }
            Event::CredentialsWanted { call } => Record::new(kind::CREDENTIALS, call),
            Event::Acquired { call, lease, fence, slot } => {
                #[expect(clippy::cast_precision_loss, reason = "fences are below 2^53")]
                let number = fence as f64;
                Record {
                    number,
                    detail: lease,
                    more: slot.into(),
                    ..Record::new(kind::ACQUIRED, call)
                }
            }
            Event::Done { call, found, valid } => Record::held(call, found.into(), valid),
            Event::HeldLocks { call, held } => Record::held(call, held.count, held.valid),
            Event::Busy { call } => Record::new(kind::BUSY, call),
            Event::Failed { call, error } => {
                self.add_error(call, &error);
                if let Some(holder) = error.holder() {
                    self.add(Record::new(kind::HOLDER, call), holder_as_json(holder).to_string());
                }
                return;
            }
            Event::Told { call, inspection } => {
                let lock = inspection_as_json(&inspection);
                return self.add(Record::new(kind::TOLD, call), lock.to_string());
            }
            Event::Listed { call, locks } => {
                let locks: Value = locks.iter().map(inspection_as_json).collect();
                return self.add(Record::new(kind::TOLD, call), locks.to_string());
            }
            Event::Lost { lease, reason } => {
                Record { detail: reason as u32, ..Record::new(kind::LOST, lease) }
            }
            Event::MemberLost { set, index, reason } => {
                Record { detail: reason as u32, more: index, ..Record::new(kind::MEMBER_LOST, set) }
            }
        };
        self.all.push(record);
    }
}

/// Removes an object's members that are `null`, as hosts expect an unset member to be absent.
pub(crate) fn without_nulls(mut object: Value) -> Value {
    if let Some(members) = object.as_object_mut() {
        members.retain(|_, value| !value.is_null());
    }
    object
}

fn address_as_json(
    place: &Address,
    skip: usize,
    probes_often: bool,
    tls: Option<&HostTls>,
) -> Value {
    let skip = (skip > 0).then_some(skip);
    let tls_for = |host| tls.map(|tls| tls_as_json(tls, host));
    without_nulls(match place {
        Address::Host((host, port)) => json!({
            "host": host,
            "port": port,
            "skip": skip,
            "probes_often": probes_often.then_some(true),
            "tls": tls_for(host),
        }),
        Address::Socket(path) => json!({ "path": path, "skip": skip, "tls": tls_for("") }),
    })
}

pub(crate) fn tls_as_json(tls: &HostTls, host: &str) -> Value {
    let verify = match (tls.accept_invalid, tls.checks_name) {
        (true, _) => "none",
        (false, false) => "chain",
        (false, true) => "full",
    };
    without_nulls(json!({
        "verify": verify,
        "server_name": tls.server_name.as_deref().unwrap_or(host),
        "min_version": if tls.only_1_3 { "1.3" } else { "1.2" },
        "ca": tls.ca.as_deref().map(String::from_utf8_lossy),
        "cert": tls.cert.as_deref().map(String::from_utf8_lossy),
        "key": tls.key.as_deref().map(String::from_utf8_lossy),
        "max_version": tls.only_1_2.then_some("1.2"),
        "alpn": tls.alpn,
        "no_sni": (!tls.sends_name).then_some(true),
        "accept_invalid": tls.is_check_waived.then_some(true),
    }))
}

fn holder_as_json(holder: &Holder) -> Value {
    #[expect(clippy::cast_precision_loss, reason = "exact for up to 285 years")]
    let ms = |time: Duration| time.as_micros() as f64 / 1e3;
    without_nulls(json!({
        "id": holder.id,
        "foreign": holder.foreign,
        "slot": holder.slot,
        "fence": holder.fence,
        "ttl": holder.ttl.map(ms),
        "remaining": holder.remaining.map(ms),
        "label": holder.label,
    }))
}

fn inspection_as_json(inspection: &Inspection) -> Value {
    let holders: Value = inspection.holders.iter().map(holder_as_json).collect();
    json!({ "name": inspection.name, "holders": holders, "waiters": inspection.waiters })
}
