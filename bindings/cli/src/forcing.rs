//! Releases a lock by force after a confirmation prompt, during which the lock may have changed
//! hands.

use fencelock::blocking::Client;
use fencelock::{Error, Holder, Inspection, LastSuccess};

use crate::wording::{NOBODY_HELD, holder_summary};

/// The result of a release by force.
#[derive(Debug)]
pub(crate) enum ForceOutcome {
    /// These holders lost the lock.
    Lost(Vec<Holder>),
    NotHeld,
    /// The lock has changed hands to these holders, and was not released.
    Kept(Vec<Holder>),
}

impl ForceOutcome {
    pub(crate) fn message(&self) -> String {
        match self {
            Self::Lost(holders) => match holders.first().and_then(LastSuccess::of) {
                Some(_) => format!("forgot the job's last run, on {}", holder_summary(holders)),
                None => format!("{} has lost the lock", holder_summary(holders)),
            },
            Self::NotHeld => NOBODY_HELD.to_owned(),
            Self::Kept(holders) => {
                format!("not released: the lock has changed hands, to {}", holder_summary(holders))
            }
        }
    }
}

/// Whether the lock has a holder now that it did not have before. Fencing tokens are compared, too,
/// as a client that hands a lock on among its callers keeps its id.
pub(crate) fn has_changed_hands(before: &Inspection, now: &Inspection) -> bool {
    let held_before = |new: &Holder| {
        before.holders.iter().any(|old| (&old.id, old.fence) == (&new.id, new.fence))
    };
    !now.holders.iter().all(held_before)
}

/// Releases the leases that were `shown`, unless the lock has another holder `now`. The lock can
/// still change hands in the round trip between that inspection and the release.
pub(crate) fn release_shown(
    client: &Client,
    shown: &Inspection,
    now: Inspection,
) -> Result<ForceOutcome, Error> {
    if has_changed_hands(shown, &now) {
        return Ok(ForceOutcome::Kept(now.holders));
    }
    release(client, now)
}

/// Releases a lock that was just inspected, regardless of its holder.
pub(crate) fn release(client: &Client, seen: Inspection) -> Result<ForceOutcome, Error> {
    let was_held = !seen.holders.is_empty() && client.force_release(&seen.name)?;
    Ok(if was_held { ForceOutcome::Lost(seen.holders) } else { ForceOutcome::NotHeld })
}
