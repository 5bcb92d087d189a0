//! The clients and faults of a search.

/// Time is counted in ticks. This many stand for 30 s: the longest pause, and the longest lease that does not wait for the disk.
pub(super) const CAP: u8 = 2;
/// The TTL of a lease that waits for the disk.
pub(super) const LONG: u8 = CAP + 1;
/// The maximum number of clients in a setting.
pub(super) const CLIENTS: usize = 3;

/// How a client wants the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    Alone,
    Reader,
    /// One of two slots.
    Slot,
}

/// A fault of the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Crash,
    FailOver,
}

/// Some clients that each take one lock once, and the faults that they meet.
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    pub(super) name: &'static str,
    /// Each client has a mode and a TTL.
    pub(super) clients: &'static [(Mode, u8)],
    /// The faults, which occur in this order, each at any moment.
    pub(super) faults: &'static [Fault],
    /// How many requests or responses may be late or lost. Messages always may.
    pub(super) network_faults: u8,
    /// Whether clients write in transactions that call `check`.
    pub(super) writes: bool,
    /// Whether one forced release may occur.
    pub(super) force: bool,
}

impl Setting {
    pub(super) fn mode(&self, client: usize) -> Mode {
        self.clients[client].0
    }

    pub(super) fn ttl(&self, client: usize) -> u8 {
        self.clients[client].1
    }

    /// Whether two clients, each with its slot, must not hold the lock together.
    pub(super) fn exclude(&self, one: (usize, u8), other: (usize, u8)) -> bool {
        match (self.mode(one.0), self.mode(other.0)) {
            _ if one.0 == other.0 => false,
            (Mode::Reader, Mode::Reader) => false,
            (Mode::Slot, Mode::Slot) => one.1 == other.1,
            _ => true,
        }
    }
}
