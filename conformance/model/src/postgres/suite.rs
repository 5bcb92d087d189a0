//! The settings that are searched.

use super::setting::Fault::{Crash, FailOver};
use super::setting::Mode::{Alone, Reader, Slot};
use super::setting::{CAP, Fault, LONG, Mode, Setting};

type Clients = &'static [(Mode, u8)];

const TWO: Clients = &[(Alone, CAP), (Alone, CAP)];
const UNEQUAL: Clients = &[(Alone, CAP), (Alone, 1)];
const ONE_LONG: Clients = &[(Alone, LONG), (Alone, CAP)];
const LONG_WAITER: Clients = &[(Alone, 1), (Alone, LONG), (Alone, 1)];
const THREE: Clients = &[(Alone, CAP), (Alone, CAP), (Alone, 1)];
const READER: Clients = &[(Reader, CAP), (Alone, CAP)];
const READERS: Clients = &[(Reader, CAP), (Reader, CAP), (Alone, 1)];
const TWO_SLOTS: Clients = &[(Slot, CAP), (Slot, CAP)];
const SLOTS: Clients = &[(Slot, CAP), (Slot, CAP), (Slot, 1)];

const fn plain(name: &'static str, clients: Clients, faults: &'static [Fault]) -> Setting {
    Setting { name, clients, faults, network_faults: 0, writes: false, force: false }
}

impl Setting {
    const fn with_network_faults(self, network_faults: u8) -> Self {
        Self { network_faults, ..self }
    }

    const fn writing(self) -> Self {
        Self { writes: true, ..self }
    }

    const fn forced(self) -> Self {
        Self { force: true, ..self }
    }
}

pub(super) const CRASHES: Setting =
    plain("two crashes", UNEQUAL, &[Crash, Crash]).with_network_faults(1);
pub(super) const FAIL_OVER: Setting =
    plain("a fail-over", UNEQUAL, &[FailOver]).with_network_faults(1);
pub(super) const WRITERS: Setting =
    plain("writers", TWO, &[Crash]).writing().with_network_faults(1);
pub(super) const LONG_LEASE: Setting =
    plain("a long lease", ONE_LONG, &[Crash]).with_network_faults(1);
pub(super) const BOTH: Setting = plain("a fail-over, then a crash", ONE_LONG, &[FailOver, Crash]);
pub(super) const LINE: Setting = plain("three in a queue", THREE, &[Crash]);
pub(super) const LONG_LINE: Setting = plain("a long lease in a queue", LONG_WAITER, &[Crash]);
pub(super) const FORCE: Setting = plain("a forced release", READER, &[FailOver]).writing().forced();
const READING: Setting = plain("readers", READERS, &[Crash]);
pub(super) const SHARING: Setting = plain("two clients with slots", TWO_SLOTS, &[Crash]).writing();
const FULL: Setting = plain("three clients for two slots", SLOTS, &[Crash]);
pub(super) const LATE_READER: Setting =
    plain("a late reader", READER, &[Crash]).writing().with_network_faults(1);

/// The settings of `make test-rest`.
pub fn short() -> Vec<Setting> {
    vec![
        SHARING,
        FULL,
        LATE_READER,
        CRASHES,
        FAIL_OVER,
        WRITERS,
        LONG_LEASE,
        BOTH,
        LINE,
        LONG_LINE,
        FORCE,
        READING,
    ]
}

/// The settings that `make model` adds.
pub fn long() -> Vec<Setting> {
    vec![
        plain("two fail-overs", UNEQUAL, &[FailOver, FailOver]).with_network_faults(1),
        plain("a crash, then a fail-over", UNEQUAL, &[Crash, FailOver]),
        plain("a bad network", TWO, &[Crash, Crash]).with_network_faults(3),
        plain("a long lease on a bad network", ONE_LONG, &[FailOver, Crash]).with_network_faults(1),
        plain("writers, forced, a fail-over", TWO, &[FailOver])
            .writing()
            .forced()
            .with_network_faults(1),
        plain("three clients and a fail-over", THREE, &[FailOver]),
        plain("three clients on a bad network", THREE, &[Crash]).with_network_faults(1),
        plain("readers that write", READERS, &[Crash]).writing(),
        plain("readers, forced, two crashes", READERS, &[Crash, Crash]).forced(),
        plain("slots, with writers", SLOTS, &[Crash]).writing(),
        plain("slots, forced", TWO_SLOTS, &[FailOver, Crash]).writing().forced(),
        plain("slots and a fail-over", SLOTS, &[FailOver]),
    ]
}
