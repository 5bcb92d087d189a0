//! Recognises the servers that can't keep a lock: those that evict any key when their memory is full,
//! those to which other regions write, those whose scripts are not atomic, and those that are too old.

use crate::base::error::{Error, ErrorKind};

/// Whether a server evicts keys when its memory is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Eviction<'a> {
    /// The server never evicts keys.
    Never,
    /// The server evicts only keys that have an expiry, by this policy. Leases outlast that.
    Volatile(&'a str),
    /// The server evicts any key, by this policy.
    By(&'a str),
    /// The server does not report its policy, like many hosted servers.
    Untold,
}

/// The value of a field in a server's `INFO`.
fn field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    let mut values = info.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    values.next().map(str::trim).filter(|value| !value.is_empty())
}

/// Reads from a server's `INFO` whether it evicts keys. CONFIG would say so, too, but is
/// forbidden in many places.
pub fn eviction(info: &str) -> Eviction<'_> {
    let value = |name| field(info, name);
    match (value("maxmemory"), value("maxmemory_policy")) {
        (_, Some("noeviction")) | (Some("0"), Some(_)) => Eviction::Never,
        (_, Some(policy)) if policy.starts_with("volatile-") => Eviction::Volatile(policy),
        (_, Some(policy)) => Eviction::By(policy),
        // Kvrocks keeps its keys on disk.
        (_, None) if value("kvrocks_version").is_some() => Eviction::Never,
        (_, None) => Eviction::Untold,
    }
}

/// What to do about a server that evicts any key by this policy. Some servers have a switch in place
/// of `maxmemory-policy`.
pub fn eviction_remedy(policy: &str) -> &'static str {
    match policy {
        _ if policy.starts_with("optimistic-") => "turn eviction off in Upstash's console",
        "eviction" => "start Dragonfly without cache_mode",
        _ => {
            "set maxmemory-policy to noeviction or volatile-lru, on a hosted server in its provider's console"
        }
    }
}

/// A kind of server that can grant one lock to two clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hazard {
    /// The start of the `INFO` line that identifies such a server.
    sign: &'static str,
    /// What the server is and why it can't exclude, to follow "the server is".
    pub what: &'static str,
    /// What the user can do about the hazard.
    pub remedy: &'static str,
}

const HAZARDS: [Hazard; 3] = [
    Hazard {
        sign: "crdt_",
        what: "an Active-Active database: each region grants the same lock, so two clients can \
            hold it",
        remedy: "use a database of one region for locks",
    },
    Hazard {
        sign: "role:active-replica",
        what: "an active replica of KeyDB: each replica grants the same lock, so two clients can \
            hold it",
        remedy: "use a server with active-replica no for locks",
    },
    Hazard {
        sign: "garnet_version:",
        what: "a Garnet, whose scripts are not atomic by default, so two clients can hold one lock",
        remedy: "use a Redis or Valkey for locks",
    },
];

const TOO_OLD: Hazard = Hazard {
    sign: "redis_version",
    what: "older than Redis 6.2: read locks and semaphores fail, and leases can't outlast eviction",
    remedy: "use Redis 6.2 or later, or Valkey; on Azure, that is Azure Managed Redis",
};

/// Why a server can grant one lock to two clients, if its `INFO` shows a reason other than
/// eviction.
pub fn hazard(info: &str) -> Option<Hazard> {
    // Kvrocks has all that locks need, but reports 4.0.0.
    let version = field(info, TOO_OLD.sign).filter(|_| field(info, "kvrocks_version").is_none());
    let mut numbers = version.unwrap_or_default().split('.').map(|part| part.parse::<u32>().ok());
    let is_old =
        numbers.next().flatten().zip(numbers.next().flatten()).is_some_and(|it| it < (6, 2));
    let is_shown = |hazard: &Hazard| info.lines().any(|line| line.starts_with(hazard.sign));
    HAZARDS.into_iter().find(is_shown).or(is_old.then_some(TOO_OLD))
}

/// Whether a server can keep a lock, by its `INFO`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Safety {
    Safe,
    /// The server evicts only keys that have an expiry, against which the guard protects leases.
    EvictsVolatile,
    /// The server does not show its policy. Leases get the guard, which is all that can be done.
    Hidden,
    /// The server can grant one lock to two clients. `what` follows the server's name.
    Unsafe {
        what: String,
        remedy: &'static str,
    },
}

impl Safety {
    /// `is_redis_6_0` is from `HELLO`, which a user without `INFO` may run.
    pub(crate) fn of(info: &str, is_redis_6_0: bool) -> Self {
        if let Some(Hazard { what, remedy, .. }) = hazard(info).or(is_redis_6_0.then_some(TOO_OLD))
        {
            return Self::Unsafe { what: format!("is {what}"), remedy };
        }
        match eviction(info) {
            Eviction::Never => Self::Safe,
            Eviction::Untold => Self::Hidden,
            Eviction::Volatile(_) => Self::EvictsVolatile,
            Eviction::By(policy) => Self::Unsafe {
                what: format!(
                    "evicts keys when its memory is full, also locks (maxmemory-policy is \
                     {policy}), so two clients can hold one lock"
                ),
                remedy: eviction_remedy(policy),
            },
        }
    }

    /// The error for the server with this name, if it can't keep a lock.
    pub(crate) fn refusal(&self, server: &str) -> Option<Error> {
        let Self::Unsafe { what, remedy } = self else { return None };
        let advice = "only if you accept two holders, give the URL or the client \
            danger_accept_unsafe_server=true";
        Some(Error::new(ErrorKind::Unsupported, format!("{server} {what}; {remedy}"), advice))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_evicts_if_it_has_a_limit_and_a_policy() {
        let info = |limit: u32, policy: &str| {
            format!("# Memory\r\nmaxmemory:{limit}\r\nmaxmemory_policy:{policy}\r\n")
        };
        assert_eq!(eviction(&info(1, "volatile-lru")), Eviction::Volatile("volatile-lru"));
        assert_eq!(eviction(&info(0, "volatile-lru")), Eviction::Never);
        assert_eq!(eviction(&info(1, "noeviction")), Eviction::Never);
        assert_eq!(eviction(&info(1, "allkeys-lru")), Eviction::By("allkeys-lru"));
    }

    #[test]
    fn an_unreported_policy_does_not_count_as_noeviction() {
        for info in ["used_memory:1", "", "maxmemory:1\r\n", "maxmemory:0", "maxmemory_policy:\r\n"]
        {
            assert_eq!(eviction(info), Eviction::Untold, "{info:?}");
        }
        assert_eq!(eviction("maxmemory_policy:volatile-lru"), Eviction::Volatile("volatile-lru"));
    }

    #[test]
    fn an_active_active_database_is_a_hazard() {
        assert!(hazard("# CRDT Context\r\ncrdt_config_version:1\r\n").is_some());
        assert_eq!(hazard("redis_version:7.4.0\r\nrole:master\r\n"), None);
    }

    #[test]
    fn a_server_before_redis_6_2_is_a_hazard() {
        let is_refused = |version| hazard(&format!("redis_version:{version}\r\n")).is_some();
        assert_eq!(
            ["5.0.14", "6.0.16", "6.2.0", "7.0.15", "10.0.1", "?"].map(is_refused),
            [true, true, false, false, false, false]
        );
        assert!(!is_refused("4.0.0\r\nkvrocks_version:2.14.0"));
    }

    #[test]
    fn the_remedy_fits_a_server_without_maxmemory_policy() {
        let refusal = |policy| {
            Safety::of(&format!("maxmemory_policy:{policy}"), false)
                .refusal("it")
                .unwrap()
                .to_string()
        };
        assert!(refusal("optimistic-volatile").contains("turn eviction off"));
        assert!(refusal("eviction").contains("without cache_mode"));
    }

    #[test]
    fn kvrocks_has_no_policy_and_never_evicts() {
        assert_eq!(eviction("kvrocks_version:2.14.0\r\nused_memory_rss:1\r\n"), Eviction::Never);
    }
}
