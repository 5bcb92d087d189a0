//! The events of a run. Their log lines have the format of the drivers' events, such as
//! `! grant at=81723000111 fence=…`. Every `at` is in ns on the boot clock, which all processes
//! share.

use std::fmt;

use fencelock_conformance::history::HoldMode;
use fencelock_conformance::line::{Fields, Message};

use crate::kind::FaultKind;

/// One entry of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The time, in ns on the boot clock.
    pub at: u64,
    /// The event's kind and details.
    pub kind: EventKind,
}

/// The kinds of events. Times are ns.
#[expect(missing_docs, reason = "each variant says what its fields are")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// A worker starts an acquire. `waits` is false for a try.
    Request { worker: String, lock: String, waits: bool },
    /// The request for this lease was seen in the queue.
    Queued { lease: String },
    /// A request ended without a lease, for this kind of error or because the lock was `busy`.
    Refused { worker: String, kind: String },
    /// A request ended with a lease, which the client reported as valid for `remaining`.
    Grant {
        worker: String,
        lock: String,
        lease: String,
        driver: String,
        fence: u64,
        remaining: u64,
        ttl: u64,
        renew: bool,
        sharing: HoldMode,
    },
    /// A lease has this slot of a semaphore, for which its request named `count` slots.
    Slot { lease: String, slot: u64, count: u64 },
    /// The client reported the lease as held, and valid for `remaining`.
    Held { lease: String, remaining: u64 },
    /// The client reported the lease as not held.
    NotHeld { lease: String },
    /// The client notified the holder of the lease's loss.
    Lost { lease: String, reason: String },
    /// The holder started to release the lease, or dropped it. Its claim ends here.
    End { lease: String, how: String },
    /// The fenced store was read under a fence.
    Read { lock: String, fence: u64, accepted: bool },
    /// A holder that had read version `seen` wrote under a fence. `version` is the fenced store's
    /// version before the write. `lost` is set if the write lost an update in the unfenced store.
    Write { lock: String, fence: u64, accepted: bool, seen: u64, version: u64, lost: bool },
    /// A holder that had read version `seen` replaced `version` in a `PostgreSQL` transaction,
    /// unless `fencelock.check` refused it.
    Checked { lock: String, fence: u64, committed: bool, seen: u64, version: u64 },
    /// A driver has started and connected.
    Started { driver: String, language: String },
    /// A driver was killed.
    Killed { driver: String },
    /// A fault begins. It affects one lock or driver if that is given, and otherwise all.
    FaultStart { fault: u64, kind: FaultKind, lock: Option<String>, driver: Option<String> },
    /// A fault ends. `had_effect` says whether it had an observable effect, and `extra` is the
    /// additional time that recovery may take.
    FaultEnd { fault: u64, had_effect: bool, extra: u64 },
    /// A stall of the machine, which lasted for `took`, ends.
    Stall { took: u64 },
    /// A driver did not respond.
    Hung { worker: String, op: String },
    /// A driver crashed, or a forked child held its parent's lease.
    Broken { what: String },
    /// An entry remains on the server at the end of the run.
    Leftover { what: String },
    /// A driver's resource usage, early in the run or at its `end`.
    Usage { driver: String, end: bool, descriptors: u64, memory_kib: u64 },
}

impl EventKind {
    fn line(&self) -> (&'static str, Fields) {
        let f = Fields::default();
        match self {
            Self::Request { worker, lock, waits } => {
                ("ask", f.with("worker", worker).with("lock", lock).with("waits", u8::from(*waits)))
            }
            Self::Queued { lease } => ("queued", f.with("lease", lease)),
            Self::Refused { worker, kind } => {
                ("refused", f.with("worker", worker).with("kind", kind))
            }
            Self::Grant { worker, lock, lease, driver, fence, remaining, ttl, renew, sharing } => {
                let f = f.with("worker", worker).with("lock", lock).with("lease", lease);
                let f = f.with("driver", driver).with("fence", fence);
                let f = f.with("remaining", remaining).with("ttl", ttl);
                ("grant", f.with("renew", u8::from(*renew)).with("sharing", sharing))
            }
            Self::Slot { lease, slot, count } => {
                ("slot", f.with("lease", lease).with("slot", slot).with("count", count))
            }
            Self::Held { lease, remaining } => {
                ("held", f.with("lease", lease).with("remaining", remaining))
            }
            Self::NotHeld { lease } => ("unheld", f.with("lease", lease)),
            Self::Lost { lease, reason } => ("lost", f.with("lease", lease).with("reason", reason)),
            Self::End { lease, how } => ("end", f.with("lease", lease).with("how", how)),
            Self::Read { lock, fence, accepted } => {
                let f = f.with("lock", lock).with("fence", fence);
                ("read", f.with("accepted", u8::from(*accepted)))
            }
            Self::Write { lock, fence, accepted, seen, version, lost } => {
                let f = f.with("lock", lock).with("fence", fence).with("seen", seen);
                let f = f.with("accepted", u8::from(*accepted)).with("version", version);
                ("write", f.with("lost", u8::from(*lost)))
            }
            Self::Checked { lock, fence, committed, seen, version } => {
                let f = f.with("lock", lock).with("fence", fence).with("seen", seen);
                ("checked", f.with("committed", u8::from(*committed)).with("version", version))
            }
            Self::Started { driver, language } => {
                ("started", f.with("driver", driver).with("language", language))
            }
            Self::Killed { driver } => ("killed", f.with("driver", driver)),
            Self::FaultStart { fault, kind, lock, driver } => {
                let mut f = f.with("fault", fault).with("kind", kind.name());
                if let Some(lock) = lock {
                    f = f.with("lock", lock);
                }
                if let Some(driver) = driver {
                    f = f.with("driver", driver);
                }
                ("begin", f)
            }
            Self::FaultEnd { fault, had_effect, extra } => {
                let f = f.with("fault", fault).with("worked", u8::from(*had_effect));
                ("over", f.with("extra", extra))
            }
            Self::Stall { took } => ("stall", f.with("took", took)),
            Self::Hung { worker, op } => ("hung", f.with("worker", worker).with("op", op)),
            Self::Broken { what } => ("broken", f.with("what", what)),
            Self::Leftover { what } => ("left", f.with("what", what)),
            Self::Usage { driver, end, descriptors, memory_kib } => {
                let f = f.with("driver", driver).with("end", u8::from(*end));
                ("uses", f.with("descriptors", descriptors).with("memory", memory_kib))
            }
        }
    }

    #[expect(clippy::too_many_lines, reason = "a branch for each event")]
    fn read(name: &str, fields: &Fields) -> Result<Self, String> {
        let text = |key| fields.text(key).map(ToOwned::to_owned);
        let number = |key| fields.number(key);
        let bit = |key| fields.number(key).map(|n| n != 0);
        let maybe = |key| fields.get(key).map(ToOwned::to_owned);
        Ok(match name {
            "ask" => {
                Self::Request { worker: text("worker")?, lock: text("lock")?, waits: bit("waits")? }
            }
            "queued" => Self::Queued { lease: text("lease")? },
            "refused" => Self::Refused { worker: text("worker")?, kind: text("kind")? },
            "grant" => Self::Grant {
                worker: text("worker")?,
                lock: text("lock")?,
                lease: text("lease")?,
                driver: text("driver")?,
                fence: number("fence")?,
                remaining: number("remaining")?,
                ttl: number("ttl")?,
                renew: bit("renew")?,
                sharing: HoldMode::named(fields.text("sharing")?).ok_or("no such sharing")?,
            },
            "slot" => {
                Self::Slot { lease: text("lease")?, slot: number("slot")?, count: number("count")? }
            }
            "held" => Self::Held { lease: text("lease")?, remaining: number("remaining")? },
            "unheld" => Self::NotHeld { lease: text("lease")? },
            "lost" => Self::Lost { lease: text("lease")?, reason: text("reason")? },
            "end" => Self::End { lease: text("lease")?, how: text("how")? },
            "read" => Self::Read {
                lock: text("lock")?,
                fence: number("fence")?,
                accepted: bit("accepted")?,
            },
            "write" => Self::Write {
                lock: text("lock")?,
                fence: number("fence")?,
                accepted: bit("accepted")?,
                seen: number("seen")?,
                version: number("version")?,
                lost: bit("lost")?,
            },
            "checked" => Self::Checked {
                lock: text("lock")?,
                fence: number("fence")?,
                committed: bit("committed")?,
                seen: number("seen")?,
                version: number("version")?,
            },
            "started" => Self::Started { driver: text("driver")?, language: text("language")? },
            "killed" => Self::Killed { driver: text("driver")? },
            "begin" => Self::FaultStart {
                fault: number("fault")?,
                kind: FaultKind::named(fields.text("kind")?)?,
                lock: maybe("lock"),
                driver: maybe("driver"),
            },
            "over" => Self::FaultEnd {
                fault: number("fault")?,
                had_effect: bit("worked")?,
                extra: number("extra")?,
            },
            "stall" => Self::Stall { took: number("took")? },
            "hung" => Self::Hung { worker: text("worker")?, op: text("op")? },
            "broken" => Self::Broken { what: text("what")? },
            "left" => Self::Leftover { what: text("what")? },
            "uses" => Self::Usage {
                driver: text("driver")?,
                end: bit("end")?,
                descriptors: number("descriptors")?,
                memory_kib: number("memory")?,
            },
            _ => return Err(format!("no event {name}")),
        })
    }
}

impl Event {
    /// Parses a line of a log.
    ///
    /// # Errors
    ///
    /// Describes what is malformed.
    pub fn read(line: &str) -> Result<Self, String> {
        match Message::parse(line)? {
            Message::Event(name, fields) => {
                let at = fields.number("at")?;
                Ok(Self { at, kind: EventKind::read(&name, &fields)? })
            }
            Message::Response(..) => Err(format!("{line:?} is no event")),
        }
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, fields) = self.kind.line();
        Message::Event(name.to_owned(), fields.with("at", self.at)).fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_event_round_trips() {
        let text = || "a b%=".to_owned();
        let all = [
            EventKind::Request { worker: text(), lock: text(), waits: true },
            EventKind::Queued { lease: text() },
            EventKind::Refused { worker: text(), kind: text() },
            EventKind::Grant {
                worker: text(),
                lock: text(),
                lease: text(),
                driver: text(),
                fence: 7,
                remaining: 8,
                ttl: 9,
                renew: true,
                sharing: HoldMode::Slot(3),
            },
            EventKind::Slot { lease: text(), slot: 3, count: 4 },
            EventKind::Held { lease: text(), remaining: 9 },
            EventKind::NotHeld { lease: text() },
            EventKind::Lost { lease: text(), reason: text() },
            EventKind::End { lease: text(), how: text() },
            EventKind::Read { lock: text(), fence: 1, accepted: true },
            EventKind::Write {
                lock: text(),
                fence: 1,
                accepted: true,
                seen: 2,
                version: 3,
                lost: true,
            },
            EventKind::Checked { lock: text(), fence: 1, committed: true, seen: 2, version: 3 },
            EventKind::Started { driver: text(), language: text() },
            EventKind::Killed { driver: text() },
            EventKind::FaultStart {
                fault: 1,
                kind: FaultKind::ClientStop,
                lock: Some(text()),
                driver: None,
            },
            EventKind::FaultStart {
                fault: 1,
                kind: FaultKind::Evict,
                lock: None,
                driver: Some(text()),
            },
            EventKind::FaultEnd { fault: 1, had_effect: true, extra: 5 },
            EventKind::Stall { took: 4 },
            EventKind::Hung { worker: text(), op: text() },
            EventKind::Broken { what: text() },
            EventKind::Leftover { what: text() },
            EventKind::Usage { driver: text(), end: true, descriptors: 1, memory_kib: 2 },
        ];
        for kind in all {
            let event = Event { at: 17, kind };
            assert_eq!(Event::read(&event.to_string()), Ok(event));
        }
        assert!(Event::read("! nothing at=1").is_err());
        assert!(Event::read("! held lease=a remaining=1").is_err());
    }
}
