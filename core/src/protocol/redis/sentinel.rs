//! Parses the Sentinels' replies, and decides which primary to trust if they disagree.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::log::log;
use crate::base::url::Host;
use crate::protocol::redis::resp::Reply;

/// How long we wait for the other Sentinels once one has answered.
pub(crate) const STRAGGLER_WAIT: Duration = Duration::from_millis(250);
/// The timeout of a query if a primary is already known, which may be up while its Sentinels are
/// not.
pub(crate) const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);
/// Every Sentinel knows of a fail-over after this time, so a lower epoch is then trusted again.
const EPOCH_SETTLE_TIME: Duration = Duration::from_secs(60);
/// The pause before we connect again to a Sentinel that can't be reached.
pub(crate) const RESUBSCRIBE_PAUSE: Duration = Duration::from_secs(1);
/// The channels on which Sentinels announce a fail-over. The Sentinel that leads the fail-over
/// announces it first.
pub(crate) const FAIL_OVER_CHANNELS: [&str; 2] = ["+switch-master", "+promoted-slave"];

/// The server that has the locks now, as Sentinels say.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Primary {
    pub(crate) host: Host,
    /// The Sentinels' name for the primary and its replicas.
    pub(crate) group: String,
    /// The number of the last fail-over.
    pub(crate) epoch: u64,
}

impl fmt::Display for Primary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (host, port) = &self.host;
        write!(f, "{host}:{port}, the primary of {} according to its Sentinels,", self.group)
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
    /// Accepts the primary that a Sentinel names, unless its epoch is outdated. Returns whether the
    /// primary has changed.
    pub(crate) fn learn(&mut self, reported: Primary, now: Moment) -> bool {
        let known = self.primary.as_ref();
        let is_old = known.is_some_and(|known| known.epoch > reported.epoch)
            && self.since.is_some_and(|since| now.since(since) < EPOCH_SETTLE_TIME);
        if is_old {
            return false;
        }
        self.is_suspect = false;
        let moved = known.is_some_and(|known| known.host != reported.host);
        if moved || known.is_none_or(|known| known.epoch != reported.epoch) {
            self.since = Some(now);
        }
        self.primary = Some(reported);
        moved
    }

    /// Handles the primary that one Sentinel names after an announcement, and returns whether it
    /// has changed. Another host without a newer epoch only makes the known primary suspect.
    pub(crate) fn handle_announcement(&mut self, reported: Primary, now: Moment) -> bool {
        let is_later =
            |known: &Primary| known.host == reported.host || known.epoch < reported.epoch;
        if self.primary.as_ref().is_none_or(is_later) {
            return self.learn(reported, now);
        }
        self.is_suspect = true;
        false
    }
}

/// Returns the primary with the highest epoch, and how many Sentinels name it. Within one epoch,
/// the majority wins.
pub(crate) fn latest(reported: &[Primary]) -> Option<(&Primary, usize)> {
    let agree = |primary: &Primary| reported.iter().filter(|other| *other == primary).count();
    let all = reported.iter().map(|primary| (primary, agree(primary)));
    all.max_by_key(|(primary, agree)| (primary.epoch, *agree, &primary.host))
}

/// Chooses among the primaries that the Sentinels named, and warns if they conflict.
pub(crate) fn choose_primary(reported: &[Primary]) -> Option<Primary> {
    let (latest, _) = latest(reported)?;
    let contradicts = |other: &&Primary| other.epoch == latest.epoch && other != &latest;
    if let Some(other) = reported.iter().find(contradicts) {
        log!(
            warn,
            "the Sentinels name different primaries, {latest} and {other}; name only Sentinels \
             of one group in the URL"
        );
    }
    Some(latest.clone())
}

/// Parses the reply to `SENTINEL MASTERS`, which has a list of fields and values for each group.
pub(crate) fn read_groups(groups: &Reply) -> Vec<Primary> {
    let Reply::List(groups) = groups else { return Vec::new() };
    let read = |group: &Reply| {
        let Reply::List(fields) = group else { return None };
        let field = |name: &str| {
            fields.chunks_exact(2).find(|pair| pair[0].text() == Some(name))?[1].text()
        };
        Some(Primary {
            host: (field("ip")?.to_owned(), field("port")?.parse().ok()?),
            group: field("name")?.to_owned(),
            epoch: field("config-epoch")?.parse().ok()?,
        })
    };
    groups.iter().filter_map(read).collect()
}

pub(crate) fn choose_group(mut groups: Vec<Primary>, wanted: Option<&str>) -> Result<Primary> {
    const ADVICE: &str = "give the primary's name at the Sentinels as master=NAME in the URL";
    let mut names: Vec<Arc<str>> = groups.iter().map(|primary| (*primary.group).into()).collect();
    names.sort_unstable();
    let names = names.join(", ");
    match wanted {
        Some(wanted) => {
            let found = groups.into_iter().find(|primary| primary.group == wanted);
            found.ok_or_else(|| {
                let what = format!("the Sentinels don't watch {wanted:?}, but {names:?}");
                Error::invalid(what, ADVICE)
            })
        }
        None if groups.len() > 1 => {
            Err(Error::invalid(format!("the Sentinels watch several primaries: {names}"), ADVICE))
        }
        None => groups.pop().ok_or_else(|| {
            Error::new(
                ErrorKind::Unavailable,
                "the Sentinel watches no primary",
                "configure one on the Sentinel (sentinel monitor), or name other Sentinels",
            )
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn primary(port: u16, epoch: u64) -> Primary {
        Primary { host: ("h".to_owned(), port), group: "m".to_owned(), epoch }
    }

    fn at(seconds: u64) -> Moment {
        Moment::from_nanos(0) + Duration::from_secs(seconds)
    }

    #[test]
    fn an_older_epoch_is_ignored_for_a_minute_after_a_fail_over() {
        let mut known = KnownPrimary::default();
        assert!(!known.learn(primary(1, 0), at(0)), "nothing was known before");
        assert!(known.learn(primary(2, 1), at(100)));
        known.is_suspect = true;
        assert!(!known.learn(primary(1, 0), at(159)));
        assert!(known.is_suspect && known.primary == Some(primary(2, 1)));
        // Reinstalled Sentinels start again at epoch 0.
        assert!(known.learn(primary(3, 0), at(160)));
        assert!(!known.is_suspect);
    }

    #[test]
    fn the_majority_within_the_highest_epoch_wins() {
        let reported = [primary(1, 0), primary(2, 0), primary(2, 0)];
        assert_eq!(latest(&reported), Some((&primary(2, 0), 2)));
        let reported = [primary(2, 0), primary(1, 1), primary(2, 0)];
        assert_eq!(latest(&reported), Some((&primary(1, 1), 1)));
        assert_eq!(latest(&[]), None);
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
        for error in [refused(&["a", "b"], None), refused(&["a", "b"], Some("c"))] {
            assert_eq!(error.kind(), ErrorKind::InvalidArgument);
            assert!(error.to_string().contains("a, b"), "{error}");
        }
        assert_eq!(refused(&[], None).kind(), ErrorKind::Unavailable);
    }
}
