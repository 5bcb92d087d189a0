//! The settings that are searched.

use std::sync::Arc;
use std::time::Duration;

use fencelock::model::{Mode, WaitLimit};

use crate::clients::Clients;
use crate::setting::{
    BRIEF_EXPIRY, ClientConfig, DEFAULT_CLIENT, ENDLESS, FIXED, FIXED_SETS, Fault, NO_PUSH,
    ONE_OF_TWO, READER, SETS, Setting, UNCONFIRMED,
};

use Fault::{
    Abandon, Add, Back, BackAfterExpiry, Crash, Cut, Delete, Discard, Drop, Evict, EvictQueue,
    Flush, Foreign, Forward, Full, Ghosts, GiveUp, Move, Persist, Prolong, ProlongOutside, Promote,
    Renew, Reset, Restart, Return, Shorten, Slew, Slow, Stall, Twice, Vanish,
};

const FOREVER: &[WaitLimit] = &[WaitLimit::Forever];
const ONCE_OR_FOREVER: &[WaitLimit] = &[WaitLimit::Once(Duration::MAX), WaitLimit::Forever];
/// Every kind of wait limit. The timeout is the shortest that matters, and longer than a heartbeat.
const ANY: &[WaitLimit] =
    &[WaitLimit::Once(Duration::MAX), WaitLimit::For(Duration::from_secs(4)), WaitLimit::Forever];
const SHORT: u64 = 900;
const LONG: u64 = 10_000;

const NETWORK: &[Fault] = &[Slow, Drop, Twice, Cut, Reset];
const WITHIN_GUARANTEE: &[Fault] = &[
    Slow, Drop, Twice, Cut, Reset, Stall, Crash, Vanish, GiveUp, Discard, Abandon, Renew, Ghosts,
    Back, Slew, EvictQueue, Full, Foreign, Move,
];
const ALL: &[Fault] = &[
    Slow, Drop, Twice, Cut, Reset, Stall, Crash, Vanish, GiveUp, Discard, Abandon, Renew, Ghosts,
    Back, Slew, Forward, Flush, Delete, EvictQueue, Promote, Restart, Full, Foreign, Move,
];

fn setting(name: &'static str, configs: Vec<ClientConfig>, faults: &'static [Fault]) -> Setting {
    Setting {
        name,
        configs,
        ttl_ms: LONG,
        wait_limits: FOREVER,
        rounds: 1,
        faults,
        budget: 1,
        push_first: false,
        resp2: false,
        own_listeners: false,
        clients: Clients::Portable,
    }
}

/// The settings that are searched exhaustively, to some depth.
#[expect(clippy::too_many_lines, reason = "it is a table")]
pub(crate) fn searched() -> Vec<Arc<Setting>> {
    let plain = ClientConfig { renew: false, ..DEFAULT_CLIENT };
    let settings = vec![
        setting("two clients on a bad network", vec![DEFAULT_CLIENT, DEFAULT_CLIENT], NETWORK),
        Setting {
            budget: 2,
            ..setting(
                "two clients with two faults",
                vec![DEFAULT_CLIENT, DEFAULT_CLIENT],
                &[Slow, Cut, Reset, Stall, Crash],
            )
        },
        Setting {
            wait_limits: ANY,
            push_first: true,
            ..setting(
                "two clients that cancel or drop their calls",
                vec![DEFAULT_CLIENT, DEFAULT_CLIENT],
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
            ..setting("late renewals", vec![DEFAULT_CLIENT, DEFAULT_CLIENT], &[Slow, Stall])
        },
        Setting {
            budget: 2,
            rounds: 2,
            ..setting(
                "a server that loses data",
                vec![plain, plain],
                &[Back, Forward, Flush, Delete, EvictQueue, Promote, Restart],
            )
        },
        setting("a server that evicts keys", vec![DEFAULT_CLIENT, READER, READER], &[Evict]),
        Setting {
            budget: 2,
            ..setting(
                "a server that is out of memory",
                vec![DEFAULT_CLIENT, DEFAULT_CLIENT],
                &[Full, EvictQueue, Slew, Cut],
            )
        },
        Setting {
            rounds: 2,
            budget: 2,
            ..setting("a foreign holder", vec![plain, plain], &[Foreign, Back, Crash])
        },
        setting(
            "three clients",
            vec![DEFAULT_CLIENT, DEFAULT_CLIENT, DEFAULT_CLIENT],
            &[Slow, Reset, Stall, Crash, Vanish, GiveUp],
        ),
        Setting {
            budget: 2,
            ..setting(
                "dead waiters in the queue",
                vec![DEFAULT_CLIENT, DEFAULT_CLIENT],
                &[Ghosts, Vanish, GiveUp],
            )
        },
        setting(
            "a client without grant messages",
            vec![NO_PUSH, DEFAULT_CLIENT],
            &[Slow, Crash, Reset, GiveUp],
        ),
        Setting {
            ttl_ms: SHORT,
            rounds: 2,
            resp2: true,
            ..setting("messages and replies on separate connections", vec![plain, plain], &[Slow])
        },
        Setting {
            wait_limits: ANY,
            ..setting(
                "two callers in one client, and a client that connects late",
                vec![
                    ClientConfig { callers: 2, ..DEFAULT_CLIENT },
                    ClientConfig { connected: false, ..DEFAULT_CLIENT },
                ],
                &[Slow, Cut, Stall],
            )
        },
        Setting {
            budget: 2,
            resp2: true,
            ..setting(
                "a cancel during a reconnect",
                vec![DEFAULT_CLIENT, ClientConfig { connected: false, ..DEFAULT_CLIENT }],
                &[Reset, Stall, GiveUp],
            )
        },
    ];
    settings
        .into_iter()
        .chain(listener_settings())
        .chain(failover_settings())
        .chain(watermark_settings())
        .chain(sharer_settings())
        .chain(linger_settings())
        .chain(unconfirmed_release_settings())
        .chain(fixed_expiry_settings())
        .chain(set_settings())
        .map(Arc::new)
        .collect()
}

/// The settings in which a lock has a fixed expiry, or callers run late.
fn fixed_expiry_settings() -> Vec<Setting> {
    let brief = |budget, setting| Setting { ttl_ms: BRIEF_EXPIRY, budget, ..setting };
    let late = ClientConfig { renew: false, runs_late: true, ..DEFAULT_CLIENT };
    let chooses = ClientConfig { chooses: true, ..FIXED };
    let same_token = |name, config| Setting {
        wait_limits: ONCE_OR_FOREVER,
        ..brief(2, setting(name, vec![config], &[Reset, GiveUp, Fault::SameToken]))
    };
    let changes = &[Shorten, Prolong, Add, Persist, ProlongOutside];
    vec![
        brief(1, setting("callers that run late", vec![late, late], &[Slow, Reset, GiveUp])),
        brief(1, setting("offers that expire", vec![FIXED, FIXED], &[Slow, Twice, Reset, GiveUp])),
        brief(2, setting("an expiry that changes", vec![FIXED, DEFAULT_CLIENT], changes)),
        brief(
            3,
            setting(
                "changes of an expiry on a bad network",
                vec![FIXED],
                &[Shorten, Persist, Reset],
            ),
        ),
        Setting {
            wait_limits: ONCE_OR_FOREVER,
            ..brief(
                1,
                setting(
                    "two clients that choose the same token",
                    vec![chooses, chooses],
                    &[Reset, GiveUp],
                ),
            )
        },
        same_token("another library with the same token", chooses),
        same_token("the same token without an expiry", ClientConfig { chooses: true, ..ENDLESS }),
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

/// The settings in which callers receive their grants on their own connections.
fn listener_settings() -> Vec<Setting> {
    vec![
        Setting {
            budget: 2,
            own_listeners: true,
            ..setting(
                "two callers with their own subscriptions",
                vec![DEFAULT_CLIENT, DEFAULT_CLIENT],
                &[Slow, Drop, Cut, Reset, Stall, GiveUp],
            )
        },
        Setting {
            own_listeners: true,
            push_first: true,
            ..setting(
                "two callers in one client with their own subscriptions",
                vec![ClientConfig { callers: 2, ..DEFAULT_CLIENT }, DEFAULT_CLIENT],
                &[Slow, Cut, Reset, Crash],
            )
        },
    ]
}

/// The settings with shared locks or slots.
fn sharer_settings() -> Vec<Setting> {
    let reader_for_once = ClientConfig { renew: false, ..READER };
    let slot_for_once = ClientConfig { renew: false, ..ONE_OF_TWO };
    vec![
        setting(
            "a writer between two readers",
            vec![READER, DEFAULT_CLIENT, READER],
            &[Slow, Reset, Stall, Crash, GiveUp],
        ),
        Setting {
            wait_limits: ANY,
            ..setting(
                "two readers, one for a short time, and a writer",
                vec![
                    reader_for_once,
                    ClientConfig { brief: true, ..reader_for_once },
                    DEFAULT_CLIENT,
                ],
                &[Slew, GiveUp],
            )
        },
        setting(
            "a writer behind two readers, one for a short time",
            vec![reader_for_once, ClientConfig { brief: true, ..reader_for_once }, DEFAULT_CLIENT],
            &[Slew],
        ),
        setting(
            "three clients for two slots",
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
                vec![
                    ONE_OF_TWO,
                    ClientConfig { callers: 2, wants: &[Mode::Slots(3)], ..DEFAULT_CLIENT },
                ],
                &[Abandon, Stall, Full],
            )
        },
        setting(
            "slots when the clock is set back",
            vec![ClientConfig { callers: 3, ..slot_for_once }],
            &[Back],
        ),
        Setting {
            budget: 2,
            ..setting(
                "readers on a server that loses data",
                vec![READER, READER],
                &[Back, Forward, Flush, Delete, EvictQueue, Promote, Restart, Foreign],
            )
        },
    ]
}

/// The settings in which a client hands the lock on among its callers.
fn linger_settings() -> Vec<Setting> {
    let two = ClientConfig { callers: 2, lingers: true, ..DEFAULT_CLIENT };
    vec![
        Setting {
            rounds: 2,
            ..setting(
                "a lingering lock with other waiters",
                vec![two, DEFAULT_CLIENT],
                &[GiveUp, Crash],
            )
        },
        Setting {
            rounds: 3,
            ..setting("a lingering lock that is kept busy", vec![two], &[Ghosts])
        },
        setting(
            "a lingering lock on a bad network",
            vec![two, DEFAULT_CLIENT],
            &[Slow, Cut, Reset, Stall],
        ),
        Setting {
            rounds: 2,
            budget: 2,
            ..setting(
                "a lingering lock on a server that loses data",
                vec![two, DEFAULT_CLIENT],
                &[Flush, Return, Promote],
            )
        },
    ]
}

/// The settings in which a holder's next attempt may overtake its release.
fn unconfirmed_release_settings() -> Vec<Setting> {
    let again = |setting| Setting { wait_limits: ONCE_OR_FOREVER, rounds: 2, ..setting };
    vec![
        Setting {
            rounds: 3,
            ..again(setting(
                "a client with unconfirmed releases",
                vec![UNCONFIRMED],
                &[Slow, Cut, Reset],
            ))
        },
        again(setting(
            "unconfirmed releases, on a bad network",
            vec![UNCONFIRMED, DEFAULT_CLIENT],
            &[Slow, Twice, Reset, Crash],
        )),
    ]
}

/// The settings in which another server takes a lock over.
fn failover_settings() -> Vec<Setting> {
    let plain = ClientConfig { renew: false, ..DEFAULT_CLIENT };
    vec![
        Setting {
            budget: 2,
            ..setting(
                "a server that is replaced",
                vec![DEFAULT_CLIENT, DEFAULT_CLIENT],
                &[Promote, Restart, Cut],
            )
        },
        Setting {
            budget: 2,
            rounds: 2,
            ..setting("a slot that moves", vec![plain, DEFAULT_CLIENT], &[Move, Slow, Reset])
        },
    ]
}

/// The settings in which only the watermark keeps the fences from falling.
fn watermark_settings() -> Vec<Setting> {
    let plain = ClientConfig { renew: false, ..DEFAULT_CLIENT };
    let lingers = ClientConfig { callers: 2, lingers: true, ..DEFAULT_CLIENT };
    let reader = ClientConfig { renew: false, ..READER };
    let twice = |name, configs| Setting {
        budget: 2,
        rounds: 2,
        ..setting(name, configs, &[BackAfterExpiry, Back])
    };
    vec![
        twice("records that expire", vec![plain, plain]),
        twice("records of readers that expire", vec![reader, reader]),
        twice("records of a lingering lock that expire", vec![lingers]),
        twice("records of locks without an expiry", vec![ENDLESS, plain]),
    ]
}

/// The names of the walks that have what the simulator lacks: other libraries on the same key,
/// messages that are lost or repeated, and locks without an expiry.
pub(crate) const BEYOND_SIMULATOR: [&str; 5] = [
    "sets on a bad network",
    "two clients, all faults within the guarantee",
    "two callers with their own subscriptions, all faults",
    "fixed expiries, all faults within the guarantee",
    "no expiry, all faults within the guarantee",
];

/// The settings that are walked at random.
#[expect(clippy::too_many_lines, reason = "it is a table")]
pub(crate) fn walked() -> Vec<Arc<Setting>> {
    let both = ClientConfig { callers: 2, ..DEFAULT_CLIENT };
    let settings = vec![
        Setting {
            wait_limits: ANY,
            rounds: 6,
            budget: 10,
            ..setting(
                "two clients, all faults within the guarantee",
                vec![both, DEFAULT_CLIENT],
                WITHIN_GUARANTEE,
            )
        },
        Setting {
            wait_limits: ANY,
            rounds: 6,
            budget: 10,
            ttl_ms: SHORT,
            resp2: true,
            ..setting(
                "three clients, all faults within the guarantee",
                vec![DEFAULT_CLIENT, DEFAULT_CLIENT, NO_PUSH],
                WITHIN_GUARANTEE,
            )
        },
        Setting {
            wait_limits: ANY,
            rounds: 6,
            budget: 12,
            push_first: true,
            ..setting("three clients, all faults", vec![both, DEFAULT_CLIENT, DEFAULT_CLIENT], ALL)
        },
        Setting {
            wait_limits: ANY,
            rounds: 6,
            budget: 12,
            own_listeners: true,
            ..setting(
                "two callers with their own subscriptions, all faults",
                vec![both, DEFAULT_CLIENT],
                ALL,
            )
        },
        Setting {
            wait_limits: ANY,
            rounds: 6,
            budget: 10,
            own_listeners: true,
            ..setting(
                "two callers with their own subscriptions, all faults within the guarantee",
                vec![DEFAULT_CLIENT, both],
                WITHIN_GUARANTEE,
            )
        },
        Setting {
            wait_limits: ANY,
            rounds: 6,
            budget: 12,
            ..setting(
                "two clients, all faults",
                vec![DEFAULT_CLIENT, ClientConfig { renew: false, ..DEFAULT_CLIENT }],
                ALL,
            )
        },
    ];
    settings
        .into_iter()
        .chain(sharer_walk_settings())
        .chain(fixed_expiry_walk_settings())
        .chain(set_walk_settings())
        .map(Arc::new)
        .collect()
}

/// The settings for walks with shared locks, slots, lingering locks and unconfirmed releases.
fn sharer_walk_settings() -> Vec<Setting> {
    let either =
        ClientConfig { callers: 2, wants: &[Mode::Shared, Mode::Exclusive], ..DEFAULT_CLIENT };
    let two_or_three =
        ClientConfig { callers: 2, wants: &[Mode::Slots(2), Mode::Slots(3)], ..DEFAULT_CLIENT };
    let long = |setting| Setting { wait_limits: ANY, rounds: 6, budget: 10, ..setting };
    vec![
        long(setting(
            "readers and writers, all faults within the guarantee",
            vec![either, ClientConfig { brief: true, ..READER }, NO_PUSH],
            WITHIN_GUARANTEE,
        )),
        long(setting(
            "all kinds of leases on a server that evicts keys",
            vec![
                either,
                two_or_three,
                ClientConfig { callers: 2, lingers: true, ..DEFAULT_CLIENT },
            ],
            &[Evict, Slow, Drop, Cut, Reset, Stall, Crash, GiveUp, Discard, Abandon, Renew, Full],
        )),
        long(setting("readers and writers, all faults", vec![either, either], ALL)),
        long(setting(
            "slots, all faults within the guarantee",
            vec![
                two_or_three,
                ONE_OF_TWO,
                ClientConfig { brief: true, renew: false, ..ONE_OF_TWO },
            ],
            WITHIN_GUARANTEE,
        )),
        long(setting(
            "lingering locks, all faults within the guarantee",
            vec![ClientConfig { callers: 3, lingers: true, ..DEFAULT_CLIENT }, DEFAULT_CLIENT],
            WITHIN_GUARANTEE,
        )),
        long(setting(
            "lingering locks, all faults",
            vec![ClientConfig { callers: 3, lingers: true, ..DEFAULT_CLIENT }; 2],
            ALL,
        )),
        long(setting(
            "unconfirmed releases, all faults within the guarantee",
            vec![ClientConfig { confirms: false, ..either }, UNCONFIRMED],
            WITHIN_GUARANTEE,
        )),
        long(setting("slots, all faults", vec![two_or_three, two_or_three], ALL)),
    ]
}

/// The settings for walks with a fixed expiry. Here a clock step by the drift of a whole TTL is outside
/// the guarantee, as a deadline counts from what is left of the expiry.
fn fixed_expiry_walk_settings() -> Vec<Setting> {
    const WITHIN_GUARANTEE: &[Fault] = &[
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
    const OUTSIDE_GUARANTEE: &[Fault] =
        &[Slow, Cut, Reset, GiveUp, Prolong, Persist, Forward, Flush, Delete, Promote, Restart];
    let late = ClientConfig { runs_late: true, ..DEFAULT_CLIENT };
    let chooses = ClientConfig { chooses: true, ..FIXED };
    let long = |setting| Setting {
        wait_limits: ANY,
        rounds: 6,
        budget: 10,
        ttl_ms: BRIEF_EXPIRY,
        ..setting
    };
    vec![
        long(setting(
            "fixed expiries, all faults within the guarantee",
            vec![FIXED, chooses, late],
            WITHIN_GUARANTEE,
        )),
        Setting {
            ttl_ms: LONG,
            resp2: true,
            ..long(setting(
                "no expiry, all faults within the guarantee",
                vec![ENDLESS; 2],
                WITHIN_GUARANTEE,
            ))
        },
        long(setting(
            "fixed expiries on a server that loses data",
            vec![chooses, chooses],
            OUTSIDE_GUARANTEE,
        )),
    ]
}

/// The settings in which callers acquire three locks together.
fn set_settings() -> Vec<Setting> {
    let of_sets = |name, configs| Setting {
        wait_limits: ONCE_OR_FOREVER,
        ..setting(name, configs, &[Reset, GiveUp, Restart])
    };
    vec![
        Setting { budget: 2, ..of_sets("two sets", vec![SETS, SETS]) },
        of_sets("a set beside single locks", vec![ClientConfig { callers: 2, ..NO_PUSH }, SETS]),
        Setting {
            ttl_ms: BRIEF_EXPIRY,
            faults: &[Reset, GiveUp, Restart, Prolong],
            ..of_sets("a set with a fixed expiry", vec![FIXED_SETS, DEFAULT_CLIENT])
        },
    ]
}

/// The settings for walks with sets, which reach the claims of their offers.
fn set_walk_settings() -> Vec<Setting> {
    let long = |name, faults| Setting {
        wait_limits: ANY,
        rounds: 4,
        budget: 6,
        ttl_ms: BRIEF_EXPIRY,
        ..setting(name, vec![FIXED_SETS, SETS, DEFAULT_CLIENT], faults)
    };
    vec![
        long("sets on a bad network", &[Slow, Drop, Twice, Cut, Reset, GiveUp, Prolong, Shorten]),
        long("sets on a server that loses data", &[Slow, Reset, GiveUp, Flush, Restart, Prolong]),
    ]
}

/// The setting of this name.
pub(crate) fn named(name: &str) -> Option<Arc<Setting>> {
    searched().into_iter().chain(walked()).find(|setting| setting.name == name)
}
