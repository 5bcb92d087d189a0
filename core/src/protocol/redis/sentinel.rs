//! Parses the Sentinels' replies, and decides which Sentinels and which primary to trust.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::url::Host;
use crate::protocol::redis::resp::Reply;
use crate::protocol::redis::server_info;

/// How long we wait for the other Sentinels once one has answered.
pub(crate) const STRAGGLER_WAIT: Duration = Duration::from_millis(250);
/// The timeout of a query if a primary is already known, which may be up while its Sentinels are
/// not.
pub(crate) const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);
/// How long after a fail-over a majority of the Sentinels may still name the old primary. They tell
/// each other every 2 s. A lower epoch after this time means that they were configured anew.
pub(crate) const MAJORITY_LAG: Duration = Duration::from_secs(5);
/// As [`MAJORITY_LAG`], for fewer Sentinels, which may be cut off from the others.
const MINORITY_LAG: Duration = Duration::from_secs(60);
/// The pause before we connect again to a Sentinel that can't be reached.
pub(crate) const RESUBSCRIBE_PAUSE: Duration = Duration::from_secs(1);
/// How often one address is asked at most, to hear the several Sentinels that it may lead to. That
/// misses one of three random Sentinels in 0.15 % of the cases.
pub(crate) const QUERIES_PER_ADDRESS: usize = 16;
/// The pause before an address whose Sentinel is not trusted is asked again in the same round.
pub(crate) const REPEAT_PAUSE: Duration = Duration::from_millis(10);
/// The pause between rounds while too few Sentinels are trusted. A Sentinel that was reset or
/// configured anew finds the others within 2 s.
pub(crate) const RECHECK_PAUSE: Duration = Duration::from_secs(1);
/// The channels on which Sentinels announce a fail-over. The Sentinel that leads the fail-over
/// announces it first. The last channel announces `SENTINEL MONITOR`, and the user may lack it.
pub(crate) const FAIL_OVER_CHANNELS: [&str; 3] = ["+switch-master", "+promoted-slave", "+monitor"];
const GROUP_ADVICE: &str = "give the primary's name at the Sentinels as master=NAME in the URL";

/// The server that has the locks now, as Sentinels say.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Primary {
    pub(crate) host: Host,
    /// The Sentinels' name for the primary and its replicas.
    pub(crate) group: String,
    /// The number of the last fail-over.
    pub(crate) epoch: u64,
    /// The Sentinel's `down-after-milliseconds`, for `fencelock doctor`.
    pub(crate) down_after_ms: Option<u64>,
    /// How many Sentinels must see a failure for a fail-over, by this Sentinel's configuration.
    pub(crate) quorum: u32,
    /// How many other Sentinels of the group this Sentinel knows, whether they are up or not.
    pub(crate) other_sentinels: u32,
}

impl Primary {
    /// Whether two Sentinels name the same primary. Their settings may differ.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        (&self.host, &self.group, self.epoch) == (&other.host, &other.group, other.epoch)
    }

    /// Fails if the `sentinel` that names this primary knows too few others. Such a Sentinel has
    /// probably started alone, and watches a server that the others don't.
    pub(crate) fn check_trust(&self, sentinel: &Host, min_others: u32) -> Result<()> {
        let (requirement, advice) = if self.other_sentinels < self.quorum.saturating_sub(1) {
            (
                format!("its quorum of {}", self.quorum),
                "make all Sentinels monitor the same primary (SENTINEL MONITOR), and they find \
                 each other within seconds; a single Sentinel needs a quorum of 1",
            )
        } else if self.other_sentinels < min_others {
            (
                format!("min_other_sentinels={min_others}"),
                "make all Sentinels monitor the same primary (SENTINEL MONITOR), and they find \
                 each other within seconds; or lower min_other_sentinels",
            )
        } else {
            return Ok(());
        };
        let what = format!(
            "{} is not trusted: it names {} as the primary of {}, but knows {} other Sentinel{}, \
             too few for {requirement}",
            Name(sentinel),
            server_info::Name(&self.host),
            self.group,
            self.other_sentinels,
            if self.other_sentinels == 1 { "" } else { "s" },
        );
        Err(Error::new(ErrorKind::Unavailable, what, advice))
    }
}

impl fmt::Display for Primary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (host, port) = &self.host;
        write!(f, "{host}:{port} (the primary of {} according to its Sentinels)", self.group)
    }
}

/// Formats a Sentinel's address for error messages.
pub(crate) struct Name<'a>(pub(crate) &'a Host);

impl fmt::Display for Name<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the Sentinel {}:{}", self.0.0, self.0.1)
    }
}

/// What a client knows of the primary.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct KnownPrimary {
    pub(crate) primary: Option<Primary>,
    since: Option<Moment>,
    /// Whether the Sentinels are to be asked again before the primary is used.
    pub(crate) is_suspect: bool,
}

impl KnownPrimary {
    /// When a primary that Sentinels name may be trusted. An epoch below the known one may be
    /// outdated, or come from Sentinels that were configured anew, which resets it.
    pub(crate) fn trusts_from(&self, reported: &Primary, is_majority: bool) -> Moment {
        match (&self.primary, self.since) {
            (Some(known), Some(since)) if known.epoch > reported.epoch => {
                since + if is_majority { MAJORITY_LAG } else { MINORITY_LAG }
            }
            _ => Moment::PAST,
        }
    }

    /// Accepts the primary that Sentinels name. Returns whether the primary has changed.
    pub(crate) fn learn(&mut self, reported: Primary, now: Moment) -> bool {
        let known = self.primary.as_ref();
        self.is_suspect = false;
        let moved = known.is_some_and(|known| known.host != reported.host);
        if moved || known.is_none_or(|known| known.epoch != reported.epoch) {
            self.since = Some(now);
        }
        self.primary = Some(reported);
        moved
    }

    /// Chooses among the primaries that the Sentinels name, and returns how many name the chosen
    /// one. The highest epoch wins, then the majority, and then the known primary.
    pub(crate) fn choose<'a>(&self, reported: &'a [Primary]) -> Option<(&'a Primary, usize)> {
        let agree =
            |primary: &Primary| reported.iter().filter(|other| other.is_same(primary)).count();
        let is_known = |host: &Host| self.primary.as_ref().is_some_and(|known| known.host == *host);
        let all = reported.iter().map(|primary| (primary, agree(primary)));
        all.max_by_key(|(primary, agree)| {
            (primary.epoch, *agree, is_known(&primary.host), &primary.host)
        })
    }
}

/// Parses the reply to `SENTINEL MASTERS`, which has a list of fields and values for each group.
pub(crate) fn read_groups(groups: &Reply) -> Vec<Primary> {
    let Reply::List(groups) = groups else { return Vec::new() };
    let read = |group: &Reply| {
        let Reply::List(fields) = group else { return None };
        let field = |name: &str| {
            fields.as_chunks::<2>().0.iter().find(|pair| pair[0].text() == Some(name))?[1].text()
        };
        let count = |name: &str| field(name)?.parse::<u32>().ok();
        let other_sentinels = count("num-other-sentinels");
        Some(Primary {
            host: (field("ip")?.to_owned(), field("port")?.parse().ok()?),
            group: field("name")?.to_owned(),
            epoch: field("config-epoch")?.parse().ok()?,
            down_after_ms: field("down-after-milliseconds").and_then(|ms| ms.parse().ok()),
            // A service that only imitates a Sentinel may lack these fields, and has no quorum then.
            quorum: other_sentinels.and(count("quorum")).unwrap_or(1),
            other_sentinels: other_sentinels.unwrap_or(0),
        })
    };
    groups.iter().filter_map(read).collect()
}

/// The error for Sentinels that watch these groups, if the URL names none.
pub(crate) fn several_groups(names: &str) -> Error {
    Error::invalid(format!("the Sentinels watch several primaries: {names}"), GROUP_ADVICE)
}

/// Lists the names of the primaries' groups, each once.
pub(crate) fn group_names(primaries: &[Primary]) -> String {
    let mut names: Vec<Arc<str>> =
        primaries.iter().map(|primary| (*primary.group).into()).collect();
    names.sort_unstable();
    names.dedup();
    names.join(", ")
}

/// Picks the wanted group, or the only one, from those that a Sentinel watches. A missing group is
/// an outage, as an operator removes it for a moment to configure it anew.
pub(crate) fn choose_group(groups: Vec<Primary>, wanted: Option<&str>) -> Result<Primary> {
    let names = group_names(&groups);
    if wanted.is_none() && groups.len() > 1 {
        return Err(several_groups(&names));
    }
    let found = groups.into_iter().find(|primary| wanted.is_none_or(|name| primary.group == name));
    found.ok_or_else(|| match wanted {
        Some(wanted) if !names.is_empty() => Error::new(
            ErrorKind::Unavailable,
            format!("the Sentinels don't watch {wanted:?}, but {names:?}"),
            GROUP_ADVICE,
        ),
        _ => Error::new(
            ErrorKind::Unavailable,
            "the Sentinel watches no primary",
            "configure one on the Sentinel (sentinel monitor), or name other Sentinels",
        ),
    })
}

/// Compares the answers of all Sentinels, for `fencelock doctor`.
///
/// # Errors
///
/// `Unsupported` if they name different primaries or one is not trusted, and otherwise
/// `Unavailable` if one of the `hosts` has named no primary.
pub(crate) fn compare(
    hosts: &[Host],
    answers: &[(Host, Result<Primary>)],
    min_others: u32,
) -> Result<()> {
    let named: Vec<(&Host, &Primary)> =
        answers.iter().filter_map(|(host, answer)| Some((host, answer.as_ref().ok()?))).collect();
    let distrust =
        named.iter().find_map(|(host, primary)| primary.check_trust(host, min_others).err());
    if named.iter().any(|(_, primary)| primary.host != named[0].1.host) {
        let describe = |(host, primary): &(&Host, &Primary)| {
            format!("{} says {}", Name(host), server_info::Name(&primary.host))
        };
        let mut claims: Vec<String> = named.iter().map(describe).collect();
        claims.sort_unstable();
        claims.dedup();
        let what = format!(
            "the Sentinels name different primaries, so two clients can hold one lock: {}",
            claims.join(", ")
        );
        return Err(Error::new(
            ErrorKind::Unsupported,
            what,
            "unless a fail-over is in progress, make all Sentinels monitor the same primary \
             (SENTINEL MONITOR), and name only Sentinels of one deployment in the URL",
        ));
    }
    if let Some(distrust) = distrust {
        return Err(Error::new(ErrorKind::Unsupported, distrust.to_string(), ""));
    }
    let Some(missing) = hosts.iter().find(|host| named.iter().all(|(other, _)| other != host))
    else {
        return Ok(());
    };
    let failure = answers.iter().find(|(host, _)| host == missing);
    let why = match failure {
        Some((_, Err(error))) => error.to_string(),
        _ => "it did not answer in time".to_owned(),
    };
    let what = format!("{} can't be compared with the others: {why}", Name(missing));
    Err(Error::new(ErrorKind::Unavailable, what, "").permanent())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn primary(port: u16, epoch: u64) -> Primary {
        Primary {
            host: ("h".to_owned(), port),
            group: "m".to_owned(),
            epoch,
            down_after_ms: None,
            quorum: 1,
            other_sentinels: 0,
        }
    }

    #[test]
    fn a_sentinel_must_know_enough_others_for_its_quorum_and_for_the_url() {
        for (fields, min_others, is_trusted) in [
            ("quorum 1 num-other-sentinels 0", 0, true),
            ("quorum 2 num-other-sentinels 0", 0, false),
            ("quorum 2 num-other-sentinels 1", 1, true),
            ("quorum 3 num-other-sentinels 1", 0, false),
            ("quorum 2 num-other-sentinels 1", 2, false),
            ("quorum 2", 0, true),
            ("flags master", 1, false),
        ] {
            let words = format!("name m ip h port 1 config-epoch 0 {fields}");
            let group = words.split(' ').map(|word| Reply::Text(word.as_bytes().into()));
            let groups = read_groups(&Reply::List(vec![Reply::List(group.collect())]));
            let trust = groups[0].check_trust(&Host::default(), min_others);
            assert_eq!(trust.is_ok(), is_trusted, "{fields}, {min_others}");
        }
    }

    #[test]
    fn the_highest_epoch_wins_then_the_majority_and_then_the_known_primary() {
        let mut known = KnownPrimary::default();
        known.learn(primary(1, 0), Moment::PAST);
        let reported = [primary(1, 0), primary(2, 0), primary(2, 0)];
        assert_eq!(known.choose(&reported), Some((&primary(2, 0), 2)));
        assert_eq!(known.choose(&reported[..2]), Some((&primary(1, 0), 1)));
        let reported = [primary(2, 0), primary(3, 1), primary(2, 0)];
        assert_eq!(known.choose(&reported), Some((&primary(3, 1), 1)));
        assert_eq!(known.choose(&[]), None);
    }

    #[test]
    fn the_group_is_named_unless_there_is_only_one() {
        let groups = |names: &[&str]| -> Vec<Primary> {
            let named = |name: &&str| Primary { group: (*name).to_owned(), ..primary(1, 0) };
            names.iter().map(named).collect()
        };
        assert_eq!(choose_group(groups(&["a"]), None).unwrap().group, "a");
        assert_eq!(choose_group(groups(&["a", "b"]), Some("b")).unwrap().group, "b");
        let refused = |names: &[&str], wanted| choose_group(groups(names), wanted).unwrap_err();
        for (wanted, kind) in
            [(None, ErrorKind::InvalidArgument), (Some("c"), ErrorKind::Unavailable)]
        {
            let error = refused(&["a", "b"], wanted);
            assert_eq!(error.kind(), kind);
            assert!(error.to_string().contains("a, b"), "{error}");
        }
        for wanted in [None, Some("c")] {
            assert_eq!(refused(&[], wanted).kind(), ErrorKind::Unavailable);
        }
    }
}
