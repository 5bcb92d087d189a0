//! One client of an instance, with its locks and its measurements.

use std::collections::BTreeMap;
use std::sync::Arc;

use fencelock::portable::{Batch, Client, Group, Lock, LockSettings, Moment, closed, resolve_url};
use fencelock::{ClientOptions, OptionValue, Pem, Result, TlsVersion};

use crate::host::host_functions;
use crate::input::Input;
use crate::records::{Record, Records, kind};

pub(crate) struct HostedClient {
    pub(crate) number: u32,
    pub(crate) client: Client,
    pub(crate) locks: BTreeMap<u32, Arc<Lock>>,
    /// The multi-lock acquires across clients whose first lock is this client's, with their
    /// numbers.
    pub(crate) groups: Vec<(u32, Group)>,
    /// The number last assigned to a lock or a group.
    last: u32,
    /// The measurements that the host has not taken yet.
    pub(crate) batch: Batch,
    /// The wake-up time that was last reported to the host.
    pub(crate) wake_at: Moment,
}

impl HostedClient {
    pub(crate) fn new(number: u32, description: &[u8], now: Moment) -> Result<Self> {
        let mut input = Input::new(description, 17);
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
        if input.flag(14) == Some(true) {
            options = options.credentials_from_host();
        }
        if let Some(time) = input.time(15) {
            options = options.recovery_pause(time);
        }
        if let Some(accept) = input.flag(16) {
            options = options.danger_accept_unsafe_server(accept);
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
        Ok(Self {
            number,
            client: Client::new(&url, options, host_functions(), now)?,
            locks: BTreeMap::new(),
            groups: Vec::new(),
            last: 0,
            batch: Batch::new(),
            wake_at: Moment::NEVER,
        })
    }

    fn add_lock(&mut self, lock: Lock) -> u32 {
        self.last += 1;
        self.locks.insert(self.last, Arc::new(lock));
        self.last
    }

    pub(crate) fn find_lock(&self, lock: u32) -> Result<&Arc<Lock>> {
        self.locks.get(&lock).ok_or_else(closed)
    }

    /// Registers a lock that has `count` options by name, and returns its number.
    pub(crate) fn lock_with(&mut self, count: usize, description: &[u8]) -> Result<u32> {
        let mut input = Input::new(description, 3 + 3 * count);
        let (name, tick) = (input.text(0).unwrap_or_default(), input.text(1));
        let mut settings = LockSettings::default();
        for at in (3..).step_by(3).take(count) {
            let option = String::from_utf8_lossy(input.bytes(at).unwrap_or_default());
            let number = OptionValue::Number(input.number(at + 1).unwrap_or(f64::NAN));
            settings.set(&option, input.bytes(at + 2).map_or(number, OptionValue::Bytes))?;
        }
        let lock = self.client.lock(&name, &settings)?;
        Ok(self.add_lock(match tick {
            Some(tick) => self.client.once(&lock, &tick, input.time(2))?,
            None => lock,
        }))
    }

    /// Registers a set of locks that are acquired together: `first`, and those in `numbers`.
    pub(crate) fn several(&mut self, first: u32, numbers: &[u8]) -> Result<u32> {
        let numbers = numbers.as_chunks().0.iter().map(|bytes| u32::from_le_bytes(*bytes));
        let others =
            numbers.map(|number| self.find_lock(number).cloned()).collect::<Result<_>>()?;
        Ok(self.add_lock(self.client.several(self.find_lock(first)?, others)?))
    }

    pub(crate) fn add_group(&mut self, group: Group) -> u32 {
        self.last += 1;
        self.groups.push((self.last, group));
        self.last
    }

    /// Appends the client's pending writes and events to `records`.
    pub(crate) fn append_records(&mut self, records: &mut Records) {
        self.client.report(&mut self.batch);
        // Writes come first, as an event may close a connection right after its last write.
        for (connection, bytes) in self.client.take_writes() {
            records.add(Record::new(kind::WRITE, connection), bytes);
        }
        while let Some(event) = self.client.next_event() {
            records.event(event, &self.client);
        }
        self.wake_at = self.client.wake_at();
    }
}
