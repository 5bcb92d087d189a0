//! The state of an instance: its clients, and the records that were last returned to the host.

use std::cell::RefCell;
use std::sync::Arc;

use fencelock::portable::{Client, Group, Lock, closed, series_as_json};
use fencelock::{Error, ExpirySupport, Result};
use serde_json::json;

use crate::host::install_panic_hook;
use crate::hosted::HostedClient;
use crate::records::{Outcome, Record, Records, kind, tls_as_json, without_nulls};
use crate::time::{Clocks, moment, ms};
use crate::{fenced, log};

/// The minimum size of the input buffer, in bytes.
const MIN_BUFFER_SIZE: usize = 64 * 1024;

pub(crate) struct Instance {
    /// Sorted by number. Only clients that share a store share an instance.
    clients: Vec<HostedClient>,
    last_client: u32,
    /// The index of the client that calls apply to; out of range if none is selected.
    selected: usize,
    pub(crate) clocks: Clocks,
    buffer: Vec<u8>,
    /// The records that `take_records` has returned last.
    records: Records,
    outcome: Outcome,
    /// The single record that the last call returned.
    response: Records,
}

thread_local! {
    static INSTANCE: RefCell<Instance> = const { RefCell::new(Instance::new()) };
}

/// Runs `call` with the instance.
pub(crate) fn with<T>(call: impl FnOnce(&mut Instance) -> T) -> T {
    INSTANCE.with_borrow_mut(call)
}

/// Runs `call` with the selected client and the input buffer. Returns the default value if no
/// client is selected.
pub(crate) fn with_hosted<T: Default>(call: impl FnOnce(&mut HostedClient, &[u8]) -> T) -> T {
    with(|instance| match instance.clients.get_mut(instance.selected) {
        Some(hosted) => call(hosted, &instance.buffer[aligned(&instance.buffer)..]),
        None => T::default(),
    })
}

pub(crate) fn with_client<T: Default>(call: impl FnOnce(&mut Client, &[u8]) -> T) -> T {
    with_hosted(|hosted, buffer| call(&mut hosted.client, buffer))
}

pub(crate) fn with_lock<T: Default>(
    lock: u32,
    call: impl FnOnce(&mut Client, &Arc<Lock>) -> T,
) -> T {
    with_hosted(|hosted, _| {
        hosted.locks.get(&lock).map_or_else(T::default, |lock| call(&mut hosted.client, lock))
    })
}

pub(crate) fn with_group<T: Default>(group: u32, call: impl FnOnce(&mut Group) -> T) -> T {
    with_hosted(|hosted, _| {
        let found = hosted.groups.iter_mut().find(|(number, _)| *number == group);
        found.map_or_else(T::default, |(_, group)| call(group))
    })
}

/// Registers a lock or a group, and returns its number. After an error it returns 0, and the export
/// `failure` returns the error.
pub(crate) fn describe(call: impl FnOnce(&mut HostedClient, &[u8]) -> Result<u32>) -> u32 {
    let described = with_hosted(|hosted, buffer| Some(call(hosted, buffer)));
    described.unwrap_or_else(|| Err(closed())).unwrap_or_else(|error| {
        with(|instance| instance.respond(Err(error)));
        0
    })
}

/// Returns the offset of the buffer's first address that is aligned for `f64`.
fn aligned(buffer: &[u8]) -> usize {
    buffer.as_ptr().align_offset(8).min(buffer.len())
}

impl Instance {
    const fn new() -> Self {
        Self {
            clients: Vec::new(),
            last_client: 0,
            selected: usize::MAX,
            clocks: Clocks::new(),
            buffer: Vec::new(),
            records: Records::new(),
            outcome: Outcome {
                wake_at: f64::INFINITY,
                records: std::ptr::null(),
                count: 0,
                takeover_at: f64::INFINITY,
            },
            response: Records::new(),
        }
    }

    /// Returns the address of an input buffer of at least `length` bytes.
    pub(crate) fn buffer(&mut self, length: usize) -> *const u8 {
        let wanted = length.max(MIN_BUFFER_SIZE) + 8;
        if self.buffer.len() < wanted {
            self.buffer = vec![0; wanted];
        }
        self.buffer[aligned(&self.buffer)..].as_ptr()
    }

    /// Makes a client, and selects it.
    pub(crate) fn create_client(&mut self, length: usize, now: f64) -> *const Record {
        install_panic_hook();
        log::begin();
        self.last_client += 1;
        self.selected = usize::MAX;
        let description = &self.buffer[aligned(&self.buffer)..][..length];
        let made = HostedClient::new(self.last_client, description, moment(now)).map(|hosted| {
            let client = &hosted.client;
            let expiries = match client.expiry_support() {
                ExpirySupport::Stored => "stored",
                ExpirySupport::Lease => "lease",
                ExpirySupport::Session => "session",
            };
            let about = without_nulls(json!({
                "number": hosted.number,
                "server": client.server(),
                "prefix": client.prefix(),
                "expiries": expiries,
                "tls": client.tls().map(|tls| tls_as_json(tls, "")),
                "shared": client.is_in_process().then_some(true),
            }));
            self.selected = self.clients.len();
            self.clients.push(hosted);
            (kind::TOLD, about.to_string())
        });
        self.respond(made)
    }

    pub(crate) fn select(&mut self, client: u32) {
        let found = self.clients.binary_search_by_key(&client, |hosted| hosted.number);
        self.selected = found.unwrap_or(usize::MAX);
    }

    pub(crate) fn forget(&mut self, client: u32) {
        self.clients.retain(|hosted| hosted.number != client);
        self.selected = usize::MAX;
    }

    /// Returns a single record to the host, with a text or an error.
    pub(crate) fn respond(&mut self, response: Result<(u32, String)>) -> *const Record {
        self.response.clear();
        match response {
            Ok((kind, text)) => self.response.add(Record::new(kind, 0), text),
            Err(error) => self.response.add_error(0, &error),
        }
        self.response.all.as_ptr()
    }

    /// Returns the keys and arguments of a fenced call, whose description is in the buffer.
    pub(crate) fn fenced_call(
        &mut self,
        holder: fenced::Holder,
        count: usize,
        length: usize,
    ) -> *const Record {
        match fenced::encode_call(holder, &self.input()[..length], count) {
            Ok((keys, words)) => {
                self.response.clear();
                self.response.add(Record { detail: keys, ..Record::new(kind::TOLD, 0) }, words);
                self.response.all.as_ptr()
            }
            Err(error) => self.respond(Err(error)),
        }
    }

    /// The input buffer.
    pub(crate) fn input(&self) -> &[u8] {
        &self.buffer[aligned(&self.buffer)..]
    }

    /// Returns a single record without a text to the host.
    pub(crate) fn respond_with_record(&mut self, record: Record) -> *const Record {
        self.response.clear();
        self.response.all.push(record);
        self.response.all.as_ptr()
    }

    pub(crate) fn failure(&self) -> *const Record {
        self.response.all.as_ptr()
    }

    /// Starts or stops recording measurements.
    pub(crate) fn measure(&mut self, is_on: bool) {
        if let Some(hosted) = self.clients.get_mut(self.selected) {
            if is_on {
                hosted.batch.begin_anew();
            }
            hosted.client.set_measuring(is_on);
        }
    }

    /// Returns the measurements since the last call.
    pub(crate) fn measurements(&mut self) -> *const Record {
        let series = self.clients.get_mut(self.selected).map(|hosted| {
            hosted.client.report(&mut hosted.batch);
            hosted.batch.take()
        });
        self.respond(Ok((kind::TOLD, series_as_json(&series.unwrap_or_default()))))
    }

    /// Collects the records that have arisen since the previous collection, and the next wake-up
    /// time.
    pub(crate) fn take_records(&mut self) -> *const Outcome {
        self.records.clear();
        for (rank, line) in log::take() {
            self.records.add(Record { detail: rank, ..Record::new(kind::LOG, 0) }, line);
        }
        let (mut wake_at, mut takeover_at) = (f64::INFINITY, f64::INFINITY);
        if let Some(hosted) = self.clients.get_mut(self.selected) {
            hosted.append_records(&mut self.records);
            wake_at = ms(hosted.wake_at);
            takeover_at = ms(hosted.client.estimate_takeover());
        }
        if self.clients.len() > 1 {
            self.wake_others();
        }
        let records = &self.records.all;
        self.outcome =
            Outcome { wake_at, records: records.as_ptr(), count: records.len(), takeover_at };
        &raw const self.outcome
    }

    /// Adds a wake record for each client whose timer has moved forward, as its shared store
    /// changed.
    fn wake_others(&mut self) {
        for hosted in &mut self.clients {
            let wake_at = hosted.client.wake_at();
            if wake_at < hosted.wake_at {
                hosted.wake_at = wake_at;
                self.records.all.push(Record::new(kind::WAKE, hosted.number));
            }
        }
    }
}

/// Converts a result without a value to the kind and text of its record.
pub(crate) fn to_response(result: Result<()>) -> std::result::Result<(u32, String), Error> {
    result.map(|()| (kind::DONE, String::new()))
}
