//! The global order in which several locks are acquired, which prevents deadlocks between callers.

use crate::base::error::{Error, Result};
use crate::base::options::MAX_SLOTS;
use crate::decisions::machine::Lock;

/// The maximum number of locks in one acquire.
const MAX_LOCKS: usize = 10_000;
/// The maximum number of locks in one acquire, including the permits of a semaphore.
pub(crate) const MAX_LOCKS_WITH_PERMITS: usize = MAX_LOCKS + MAX_SLOTS as usize;

/// A lock's position in the global order: its key, and the server that stores it.
pub(crate) type SortKey = (String, String);

/// The properties of a lock that the order needs besides its [`SortKey`].
#[derive(Clone, Copy)]
pub(crate) struct Member<'a> {
    pub(crate) name: &'a str,
    pub(crate) is_permit: bool,
}

impl<'a> From<&'a Lock> for Member<'a> {
    fn from(lock: &'a Lock) -> Self {
        Self { name: &lock.name, is_permit: lock.options.is_permit() }
    }
}

/// Rejects an acquire of too many locks.
pub(crate) fn check_count<'a>(locks: impl Iterator<Item = impl Into<Member<'a>>>) -> Result<()> {
    let (all, permits) = locks.fold((0, 0), |(all, permits), lock| {
        (all + 1, permits + usize::from(lock.into().is_permit))
    });
    if all - permits <= MAX_LOCKS && all <= MAX_LOCKS_WITH_PERMITS {
        return Ok(());
    }
    Err(Error::invalid(
        "more than 10,000 locks are requested at once",
        "give at most 10,000, or use one lock that stands for all of them",
    )
    .about_set())
}

/// Returns the indexes of the locks in the order in which to acquire them.
///
/// Permits come last. Two callers that each hold some of their permits could deadlock, so they
/// also name an exclusive lock, which lets only one of them collect permits at a time.
///
/// # Errors
///
/// `InvalidArgument` if a lock other than a permit is named twice.
pub(crate) fn order<'a>(
    locks: impl Iterator<Item = (SortKey, impl Into<Member<'a>>)>,
) -> Result<Vec<usize>> {
    let (mut places, mut permits) = (Vec::<(SortKey, usize, &str)>::new(), Vec::new());
    for (number, (place, lock)) in locks.enumerate() {
        let lock = lock.into();
        if lock.is_permit {
            permits.push(number);
        } else {
            places.push((place, number, lock.name));
        }
    }
    places.sort_unstable();
    match places.windows(2).find(|pair| pair[0].0 == pair[1].0) {
        Some(pair) => {
            let what = "the lock is named twice, and would wait for itself";
            let advice =
                "give each lock once: to remove duplicates, put the names into a set first";
            Err(Error::invalid(what, advice).at(pair[0].2))
        }
        None => Ok(places.into_iter().map(|(_, at, _)| at).chain(permits).collect()),
    }
}
