//! The one client of an instance, and what its host was shown last.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use fencelock::portable::{Batch, Client, Lock, LockSettings, resolve_url, series_as_json};
use fencelock::{ClientOptions, Error, Expiry, Pem, Result, TlsVersion};

use crate::host::{OUTSIDE, tell_of_panics};
use crate::input::Input;
use crate::log;
use crate::records::{Outcome, Record, Records, kind};
use crate::time::{Clocks, moment, ms};
use fencelock::portable::json::Object;

/// The buffer has room for at least so much.
const ROOM: usize = 64 * 1024;

pub(crate) struct Instance {
    pub(crate) client: Option<Client>,
    pub(crate) clocks: Clocks,
    buffer: Vec<u8>,
    locks: BTreeMap<u32, Arc<Lock>>,
    last_lock: u32,
    /// What a turn has to say.
    records: Records,
    outcome: Outcome,
    /// What was shown of each connection, and is written when the next turn comes.
    written: Vec<(u32, usize)>,
    /// One record that was asked for.
    answer: Records,
    /// What was measured, until the host takes it.
    batch: Batch,
}

thread_local! {
    static INSTANCE: RefCell<Instance> = const { RefCell::new(Instance::new()) };
}

/// Calls something with the instance.
pub(crate) fn with<T>(call: impl FnOnce(&mut Instance) -> T) -> T {
    INSTANCE.with_borrow_mut(call)
}

/// Calls something with the client and what was written to the buffer; nothing happens before there is one.
pub(crate) fn with_client<T: Default>(call: impl FnOnce(&mut Client, &[u8]) -> T) -> T {
    with(|instance| match &mut instance.client {
        Some(client) => call(client, &instance.buffer[aligned(&instance.buffer)..]),
        None => T::default(),
    })
}

/// Calls something with the client and a lock.
pub(crate) fn with_lock<T: Default>(
    lock: u32,
    call: impl FnOnce(&mut Client, &Arc<Lock>) -> T,
) -> T {
    with(|instance| match (&mut instance.client, instance.locks.get(&lock)) {
        (Some(client), Some(lock)) => call(client, lock),
        _ => T::default(),
    })
}

/// Where the first bytes are that numbers can be written to.
fn aligned(buffer: &[u8]) -> usize {
    buffer.as_ptr().align_offset(8).min(buffer.len())
}

impl Instance {
    const fn new() -> Self {
        Self {
            client: None,
            clocks: Clocks::new(),
            buffer: Vec::new(),
            locks: BTreeMap::new(),
            last_lock: 0,
            records: Records::new(),
            outcome: Outcome { wake_at: f64::INFINITY, records: std::ptr::null(), count: 0 },
            written: Vec::new(),
            answer: Records::new(),
            batch: Batch::new(),
        }
    }

    /// Room for so many bytes.
    pub(crate) fn buffer(&mut self, length: usize) -> *const u8 {
        let wanted = length.max(ROOM) + 8;
        if self.buffer.len() < wanted {
            self.buffer = vec![0; wanted];
        }
        self.buffer[aligned(&self.buffer)..].as_ptr()
    }

    fn input(&self, length: usize) -> &[u8] {
        let bytes = &self.buffer[aligned(&self.buffer)..];
        &bytes[..length.min(bytes.len())]
    }

    /// Makes the client.
    pub(crate) fn make(&mut self, length: usize, now: f64) -> *const Record {
        tell_of_panics();
        log::begin();
        let made = self.describe_client(length, now).map(|client| {
            let about = Object::new().text("server", &client.server());
            let about = about.text("prefix", client.prefix()).end();
            self.client = Some(client);
            (kind::TOLD, about)
        });
        self.answer(made)
    }

    fn describe_client(&self, length: usize, now: f64) -> Result<Client> {
        let mut input = Input::new(self.input(length), 14);
        let mut options = ClientOptions::new();
        if let Some(time) = input.time(0) {
            options = options.connect_timeout(time);
        }
        if let Some(time) = input.time(1) {
            options = options.response_timeout(time);
        }
        if let Some(accept) = input.flag(2) {
            options = options.danger_accept_invalid_certs(accept);
        }
        let (url, variable) = (input.text(3), input.text(4));
        if let Some(prefix) = input.text(5) {
            options = options.prefix(prefix);
        }
        if let Some(name) = input.text(6) {
            options = options.tls_server_name(name);
        }
        if let Some(version) = input.text(7) {
            options = options.tls_min_version(TlsVersion::parse(&version)?);
        }
        let by_text = [8, 9, 10].map(|at| input.bytes(at).map(Pem::text));
        let by_path = [11, 12, 13].map(|at| input.text(at).map(Pem::file));
        let [ca, cert, key] = by_text;
        let [ca_file, cert_file, key_file] = by_path;
        if let Some(ca) = ca.or(ca_file) {
            options = options.tls_ca(ca);
        }
        if let Some(cert) = cert.or(cert_file) {
            options = options.tls_cert(cert);
        }
        if let Some(key) = key.or(key_file) {
            options = options.tls_key(key);
        }
        let url = resolve_url(url.as_deref(), variable.as_deref())?;
        Client::new(&url, options, OUTSIDE, moment(now))
    }

    /// Describes a lock; 0 if that is refused, and `failure` says why.
    pub(crate) fn lock(&mut self, length: usize) -> u32 {
        self.keep_or_refuse(self.describe_lock(length))
    }

    /// Describes a lock that is another one with the options of drop-ins; 0 if that is refused.
    pub(crate) fn drop_in(&mut self, lock: u32, length: usize) -> u32 {
        let mut input = Input::new(self.input(length), 4);
        let settings = LockSettings {
            expiry: input.number(0).map(Expiry::from_millis),
            outage: input.time(1),
            token: input.bytes(2).map(Into::into),
            replaces: input.text(3),
            ..LockSettings::default()
        };
        self.keep_or_refuse(match (&self.client, self.locks.get(&lock)) {
            (Some(client), Some(lock)) => client.with_settings(lock, &settings),
            _ => Err(fencelock::portable::closed()),
        })
    }

    fn keep_or_refuse(&mut self, lock: Result<Lock>) -> u32 {
        match lock {
            Ok(lock) => self.keep(lock),
            Err(error) => {
                self.answer(Err(error));
                0
            }
        }
    }

    /// Describes locks that are taken together: this one, and so many others whose numbers are in the buffer.
    pub(crate) fn several(&mut self, first: u32, count: usize) -> u32 {
        let numbers =
            self.input(count * 4).as_chunks().0.iter().map(|bytes| u32::from_le_bytes(*bytes));
        let others: Option<Vec<_>> =
            numbers.map(|number| self.locks.get(&number).cloned()).collect();
        let (Some(client), Some(first), Some(others)) =
            (&self.client, self.locks.get(&first), others)
        else {
            self.answer(Err(fencelock::portable::closed()));
            return 0;
        };
        self.keep_or_refuse(client.several(first, others))
    }

    /// Where a lock comes in the order in which all callers take theirs: texts that compare as that does.
    pub(crate) fn place(&mut self, lock: u32) -> *const Record {
        let (Some(client), Some(lock)) = (&self.client, self.locks.get(&lock)) else {
            return self.answer(Err(fencelock::portable::closed()));
        };
        let (key, server) = client.place(lock);
        // A key that another one begins with comes first, whatever the server.
        let place = format!("{}\0\0{server}", key.replace('\0', "\0\u{1}"));
        self.answer(Ok((kind::TOLD, place)))
    }

    fn keep(&mut self, lock: Lock) -> u32 {
        self.last_lock += 1;
        self.locks.insert(self.last_lock, Arc::new(lock));
        self.last_lock
    }

    fn describe_lock(&self, length: usize) -> Result<Lock> {
        let mut input = Input::new(self.input(length), 13);
        let name = input.text(9).unwrap_or_default();
        let settings = LockSettings {
            ttl: input.time(0),
            renew: input.flag(1),
            max_hold: input.time(2),
            min_replicas: input.count(3),
            shared: input.flag(4).unwrap_or(false),
            slots: input.count(5),
            linger: input.time(6),
            confirm_release: input.flag(7),
            label: input.text(10),
            ..LockSettings::default()
        };
        // Texts are read in their order.
        let tick = input.text(11);
        let settings = LockSettings { group: input.text(12), ..settings };
        let client = self.client.as_ref().ok_or_else(fencelock::portable::closed)?;
        let lock = client.lock(&name, &settings)?;
        match tick {
            Some(tick) => client.once(&lock, &tick, input.time(8)),
            None => Ok(lock),
        }
    }

    pub(crate) fn forget_lock(&mut self, lock: u32) {
        self.locks.remove(&lock);
    }

    /// Shows one record.
    pub(crate) fn answer(&mut self, answer: Result<(u32, String)>) -> *const Record {
        self.answer.clear();
        match answer {
            Ok((kind, text)) => self.answer.add(Record::new(kind, 0), text),
            Err(error) => self.answer.failed(0, &error),
        }
        self.answer.all.as_ptr()
    }

    pub(crate) fn failure(&self) -> *const Record {
        self.answer.all.as_ptr()
    }

    /// Begins or ends measuring.
    pub(crate) fn measure(&mut self, is_on: bool) {
        if is_on {
            self.batch.begin_anew();
        }
        if let Some(client) = &mut self.client {
            client.set_measuring(is_on);
        }
    }

    fn report(&mut self) {
        if let Some(client) = &mut self.client {
            client.report(&mut self.batch);
        }
    }

    /// Shows what was measured since the last time.
    pub(crate) fn measurements(&mut self) -> *const Record {
        self.report();
        let json = series_as_json(&self.batch.take());
        self.answer(Ok((kind::TOLD, json)))
    }

    /// Everything that follows from what was called.
    pub(crate) fn turn(&mut self) -> *const Outcome {
        self.records.clear();
        self.report();
        for (rank, line) in log::take() {
            self.records.add(Record { detail: rank, ..Record::new(kind::LOG, 0) }, line);
        }
        let mut wake_at = f64::INFINITY;
        if let Some(client) = &mut self.client {
            for (connection, count) in self.written.drain(..) {
                client.written(connection, count);
            }
            while let Some(event) = client.next_event() {
                self.records.event(event, client.tls());
            }
            for (connection, bytes) in client.to_write() {
                let (text, length) = (bytes.as_ptr(), bytes.len());
                let record = Record { text, length, ..Record::new(kind::WRITE, connection) };
                self.records.all.push(record);
                self.written.push((connection, length));
            }
            wake_at = ms(client.wake_at());
        }
        let records = &self.records.all;
        self.outcome = Outcome { wake_at, records: records.as_ptr(), count: records.len() };
        &raw const self.outcome
    }
}

/// A function whose result is an error or nothing.
pub(crate) fn checked(result: Result<()>) -> std::result::Result<(u32, String), Error> {
    result.map(|()| (kind::DONE, String::new()))
}
