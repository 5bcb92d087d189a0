//! The settings that are searched.

use std::sync::Arc;
use std::time::Duration;

use fencelock::model::{Mode, Patience};

use crate::clients::Clients;
use crate::setting::{
    BRIEF_EXPIRY, ENDLESS, FIXED, Fault, NO_PUSH, ONE_OF_TWO, PARTY, Party, READER, Setting,
    UNCONFIRMED,
};

use Fault::{
    Abandon, Add, Back, Crash, Cut, Discard, Drop, Evict, EvictQueue, Flush, Foreign, Forward,
    Full, Ghosts, GiveUp, Move, Persist, Prolong, ProlongOutside, Promote, Renew, Reset, Restart,
    Return, Shorten, Slew, Slow, Stall, Twice, Vanish,
};

const FOREVER: &[Patience] = &[Patience::Forever];
const ONCE_OR_FOREVER: &[Patience] = &[Patience::Once(Duration::MAX), Patience::Forever];
/// As long as the shortest wait that makes a difference, and longer than a heartbeat.
const ANY: &[Patience] =
    &[Patience::Once(Duration::MAX), Patience::For(Duration::from_secs(4)), Patience::Forever];
const SHORT: u64 = 900;
const LONG: u64 = 10_000;

const NETWORK: &[Fault] = &[Slow, Drop, Twice, Cut, Reset];
const INSIDE: &[Fault] = &[
    Slow, Drop, Twice, Cut, Reset, Stall, Crash, Vanish, GiveUp, Discard, Abandon, Renew, Ghosts,
    Back, Slew, EvictQueue, Full, Foreign, Move,
];
const ALL: &[Fault] = &[
    Slow, Drop, Twice, Cut, Reset, Stall, Crash, Vanish, GiveUp, Discard, Abandon, Renew, Ghosts,
    Back, Slew, Forward, Flush, Evict, EvictQueue, Promote, Restart, Full, Foreign, Move,
];

fn setting(name: &'static str, parties: Vec<Party>, faults: &'static [Fault]) -> Setting {
    Setting {
        name,
        parties,
        ttl_ms: LONG,
        patiences: FOREVER,
        rounds: 1,
        faults,
        budget: 1,
        push_first: false,
        resp2: false,
        own_listeners: false,
        clients: Clients::Portable,
    }
}

/// The settings that are searched in full, to some depth.
#[expect(clippy::too_many_lines, reason = "it is a table")]
pub(crate) fn searched() -> Vec<Arc<Setting>> {
    let plain = Party { renew: false, ..PARTY };
    let settings = vec![
        setting("two clients on a bad network", vec![PARTY, PARTY], NETWORK),
        Setting {
            budget: 2,
            ..setting(
                "two clients in two troubles",
                vec![PARTY, PARTY],
                &[Slow, Cut, Reset, Stall, Crash],
            )
        },
        Setting {
            patiences: ANY,
            push_first: true,
            ..setting(
                "two who change their minds",
                vec![PARTY, PARTY],
                &[GiveUp, Discard, Abandon, Renew, Reset],
            )
        },
        Setting {
            budget: 2,
            rounds: 2,
            ..setting("leases that are not renewed", vec![plain, plain], &[Slow, Stall, Slew])
        },
        Setting {
            budget: 2,
            ..setting("extensions that are late", vec![PARTY, PARTY], &[Slow, Stall])
        },
        Setting {
            budget: 2,
            rounds: 2,
            ..setting(
                "a server that forgets",
                vec![plain, plain],
                &[Back, Forward, Flush, Evict, EvictQueue, Promote, Restart],
            )
        },
        Setting {
            budget: 2,
            ..setting("a server without memory", vec![PARTY, PARTY], &[Full, EvictQueue, Slew, Cut])
        },
        Setting {
            rounds: 2,
            budget: 2,
            ..setting("a foreign holder", vec![plain, plain], &[Foreign, Back, Crash])
        },
        setting(
            "three clients",
            vec![PARTY, PARTY, PARTY],
            &[Slow, Reset, Stall, Crash, Vanish, GiveUp],
        ),
        Setting {
            budget: 2,
            ..setting("the dead in the queue", vec![PARTY, PARTY], &[Ghosts, Vanish, GiveUp])
        },
        setting("one who hears of nothing", vec![NO_PUSH, PARTY], &[Slow, Crash, Reset, GiveUp]),
        Setting {
            ttl_ms: SHORT,
            rounds: 2,
            resp2: true,
            ..setting("messages apart from answers", vec![plain, plain], &[Slow])
        },
        Setting {
            patiences: ANY,
            ..setting(
                "two of one process, and one who connects late",
                vec![Party { callers: 2, ..PARTY }, Party { connected: false, ..PARTY }],
                &[Slow, Cut, Stall],
            )
        },
        Setting {
            budget: 2,
            resp2: true,
            ..setting(
                "one who gives up while its connection is replaced",
                vec![PARTY, Party { connected: false, ..PARTY }],
                &[Reset, Stall, GiveUp],
            )
        },
    ];
    settings
        .into_iter()
        .chain(of_listeners())
        .chain(of_several_servers())
        .chain(of_sharers())
        .chain(of_lingering())
        .chain(of_unconfirmed())
        .chain(of_fixed_expiries())
        .map(Arc::new)
        .collect()
}

/// Those in which a lock has a fixed expiry, or callers run late.
fn of_fixed_expiries() -> Vec<Setting> {
    let brief = |budget, setting| Setting { ttl_ms: BRIEF_EXPIRY, budget, ..setting };
    let late = Party { renew: false, runs_late: true, ..PARTY };
    let chooses = Party { chooses: true, ..FIXED };
    let changes = &[Shorten, Prolong, Add, Persist, ProlongOutside];
    vec![
        brief(1, setting("callers that run late", vec![late, late], &[Slow, Reset, GiveUp])),
        brief(1, setting("offers that lapse", vec![FIXED, FIXED], &[Slow, Twice, Reset, GiveUp])),
        brief(2, setting("an expiry that changes", vec![FIXED, PARTY], changes)),
        brief(
            3,
            setting(
                "changes of an expiry on a bad network",
                vec![FIXED],
                &[Shorten, Persist, Reset],
            ),
        ),
        Setting {
            patiences: ONCE_OR_FOREVER,
            ..brief(
                1,
                setting("two who choose the same token", vec![chooses, chooses], &[Reset, GiveUp]),
            )
        },
        Setting {
            budget: 2,
            ..setting(
                "locks without an expiry",
                vec![ENDLESS, ENDLESS],
                &[Twice, Cut, Reset, GiveUp],
            )
        },
    ]
}

/// Those in which callers hear of their grants themselves.
fn of_listeners() -> Vec<Setting> {
    vec![
        Setting {
            budget: 2,
            own_listeners: true,
            ..setting(
                "two who listen by themselves",
                vec![PARTY, PARTY],
                &[Slow, Drop, Cut, Reset, Stall, GiveUp],
            )
        },
        Setting {
            own_listeners: true,
            push_first: true,
            ..setting(
                "two of one process who listen by themselves",
                vec![Party { callers: 2, ..PARTY }, PARTY],
                &[Slow, Cut, Reset, Crash],
            )
        },
    ]
}

/// Those in which several may hold the lock.
fn of_sharers() -> Vec<Setting> {
    let reader_for_once = Party { renew: false, ..READER };
    let slot_for_once = Party { renew: false, ..ONE_OF_TWO };
    vec![
        setting(
            "a writer between two readers",
            vec![READER, PARTY, READER],
            &[Slow, Reset, Stall, Crash, GiveUp],
        ),
        Setting {
            patiences: ANY,
            ..setting(
                "two readers, one for a short time, and a writer",
                vec![reader_for_once, Party { brief: true, ..reader_for_once }, PARTY],
                &[Slew, GiveUp],
            )
        },
        setting(
            "a writer behind two readers, one for a short time",
            vec![reader_for_once, Party { brief: true, ..reader_for_once }, PARTY],
            &[Slew],
        ),
        setting(
            "three who want one of two slots",
            vec![ONE_OF_TWO, ONE_OF_TWO, ONE_OF_TWO],
            &[Slow, Drop, Reset, Back],
        ),
        Setting {
            rounds: 2,
            ..setting(
                "slots that are not renewed",
                vec![slot_for_once, slot_for_once],
                &[Slow, Slew],
            )
        },
        Setting {
            budget: 2,
            ..setting(
                "a deploy from two slots to three",
                vec![ONE_OF_TWO, Party { callers: 2, wants: &[Mode::Slots(3)], ..PARTY }],
                &[Abandon, Stall, Full],
            )
        },
        setting(
            "slots when the clock is set back",
            vec![Party { callers: 3, ..slot_for_once }],
            &[Back],
        ),
        Setting {
            budget: 2,
            ..setting(
                "readers on a server that forgets",
                vec![READER, READER],
                &[Back, Forward, Flush, Evict, EvictQueue, Promote, Restart, Foreign],
            )
        },
    ]
}

/// Those in which a client hands the lock on among its callers.
fn of_lingering() -> Vec<Setting> {
    let two = Party { callers: 2, lingers: true, ..PARTY };
    vec![
        Setting {
            rounds: 2,
            ..setting("a lingering lock that others want", vec![two, PARTY], &[GiveUp, Crash])
        },
        Setting {
            rounds: 3,
            ..setting("a lingering lock that is kept busy", vec![two], &[Ghosts])
        },
        setting("a lingering lock on a bad network", vec![two, PARTY], &[Slow, Cut, Reset, Stall]),
        Setting {
            rounds: 2,
            budget: 2,
            ..setting(
                "a lingering lock on a server that forgets",
                vec![two, PARTY],
                &[Flush, Return, Promote],
            )
        },
    ]
}

/// Those in which a holder's next attempt may overtake its release.
fn of_unconfirmed() -> Vec<Setting> {
    let again = |setting| Setting { patiences: ONCE_OR_FOREVER, rounds: 2, ..setting };
    vec![
        Setting {
            rounds: 3,
            ..again(setting(
                "one who does not wait for its releases",
                vec![UNCONFIRMED],
                &[Slow, Cut, Reset],
            ))
        },
        again(setting(
            "releases that nobody waits for, on a bad network",
            vec![UNCONFIRMED, PARTY],
            &[Slow, Twice, Reset, Crash],
        )),
    ]
}

/// Those in which another server takes a lock over.
fn of_several_servers() -> Vec<Setting> {
    let plain = Party { renew: false, ..PARTY };
    vec![
        Setting {
            budget: 2,
            ..setting("a server that is replaced", vec![PARTY, PARTY], &[Promote, Restart, Cut])
        },
        Setting {
            budget: 2,
            rounds: 2,
            ..setting("a slot that moves", vec![plain, PARTY], &[Move, Slow, Reset])
        },
    ]
}

/// The settings that are walked at random.
pub(crate) fn walked() -> Vec<Arc<Setting>> {
    let both = Party { callers: 2, ..PARTY };
    let settings = vec![
        Setting {
            patiences: ANY,
            rounds: 6,
            budget: 10,
            ..setting("two clients, anything inside the promise", vec![both, PARTY], INSIDE)
        },
        Setting {
            patiences: ANY,
            rounds: 6,
            budget: 10,
            ttl_ms: SHORT,
            resp2: true,
            ..setting(
                "three clients, anything inside the promise",
                vec![PARTY, PARTY, NO_PUSH],
                INSIDE,
            )
        },
        Setting {
            patiences: ANY,
            rounds: 6,
            budget: 12,
            push_first: true,
            ..setting("three clients, anything at all", vec![both, PARTY, PARTY], ALL)
        },
        Setting {
            patiences: ANY,
            rounds: 6,
            budget: 12,
            own_listeners: true,
            ..setting("two who listen by themselves, anything at all", vec![both, PARTY], ALL)
        },
        Setting {
            patiences: ANY,
            rounds: 6,
            budget: 10,
            own_listeners: true,
            ..setting(
                "two who listen by themselves, anything inside the promise",
                vec![PARTY, both],
                INSIDE,
            )
        },
        Setting {
            patiences: ANY,
            rounds: 6,
            budget: 12,
            ..setting(
                "two clients, anything at all",
                vec![PARTY, Party { renew: false, ..PARTY }],
                ALL,
            )
        },
    ];
    settings
        .into_iter()
        .chain(walked_by_sharers())
        .chain(walked_with_fixed_expiries())
        .map(Arc::new)
        .collect()
}

/// Those in which several may hold the lock.
fn walked_by_sharers() -> Vec<Setting> {
    let either = Party { callers: 2, wants: &[Mode::Shared, Mode::Exclusive], ..PARTY };
    let two_or_three = Party { callers: 2, wants: &[Mode::Slots(2), Mode::Slots(3)], ..PARTY };
    let long = |setting| Setting { patiences: ANY, rounds: 6, budget: 10, ..setting };
    vec![
        long(setting(
            "readers and writers, anything inside the promise",
            vec![either, Party { brief: true, ..READER }, NO_PUSH],
            INSIDE,
        )),
        long(setting("readers and writers, anything at all", vec![either, either], ALL)),
        long(setting(
            "slots, anything inside the promise",
            vec![two_or_three, ONE_OF_TWO, Party { brief: true, renew: false, ..ONE_OF_TWO }],
            INSIDE,
        )),
        long(setting(
            "lingering locks, anything inside the promise",
            vec![Party { callers: 3, lingers: true, ..PARTY }, PARTY],
            INSIDE,
        )),
        long(setting(
            "lingering locks, anything at all",
            vec![Party { callers: 3, lingers: true, ..PARTY }; 2],
            ALL,
        )),
        long(setting(
            "releases that nobody waits for, anything inside the promise",
            vec![Party { confirms: false, ..either }, UNCONFIRMED],
            INSIDE,
        )),
        long(setting("slots, anything at all", vec![two_or_three, two_or_three], ALL)),
    ]
}

/// Those in which a lock has a fixed expiry. A clock that steps by the drift of a whole TTL is beyond the promise here,
/// as a deadline counts from what is left of the expiry.
fn walked_with_fixed_expiries() -> Vec<Setting> {
    const INSIDE: &[Fault] = &[
        Slow,
        Drop,
        Twice,
        Cut,
        Reset,
        Stall,
        Crash,
        Vanish,
        GiveUp,
        Abandon,
        Shorten,
        Prolong,
        Add,
        Persist,
        ProlongOutside,
        EvictQueue,
        Full,
    ];
    const BEYOND: &[Fault] =
        &[Slow, Cut, Reset, GiveUp, Prolong, Persist, Forward, Flush, Evict, Promote, Restart];
    let late = Party { runs_late: true, ..PARTY };
    let chooses = Party { chooses: true, ..FIXED };
    let long = |setting| Setting {
        patiences: ANY,
        rounds: 6,
        budget: 10,
        ttl_ms: BRIEF_EXPIRY,
        ..setting
    };
    vec![
        long(setting(
            "fixed expiries, anything inside the promise",
            vec![FIXED, chooses, late],
            INSIDE,
        )),
        Setting {
            ttl_ms: LONG,
            resp2: true,
            ..long(setting("no expiry, anything inside the promise", vec![ENDLESS; 2], INSIDE))
        },
        long(setting("fixed expiries on a server that forgets", vec![chooses, chooses], BEYOND)),
    ]
}

/// The setting of this name.
pub(crate) fn named(name: &str) -> Option<Arc<Setting>> {
    searched().into_iter().chain(walked()).find(|setting| setting.name == name)
}
