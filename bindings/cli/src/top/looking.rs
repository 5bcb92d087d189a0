//! Asks the server, and leaves it alone for most of the time.
//!
//! One thread lists all locks, which takes seconds if they are many. Another one keeps those fresh
//! that are on the screen.

use std::cmp::Reverse;
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use fencelock::blocking::Client;
use fencelock::{Error, Inspection, Waiter};

use super::{News, Subject};
use crate::conditions::{Conditions, Watch};
use crate::forcing::release_shown;
use crate::look::{self, living};

/// A pause is so many times as long as the look before it.
const REST: u32 = 19;
/// A list comes with the queues of so many locks. Others are read when they are on the screen.
const QUEUES_MOST: usize = 256;
/// So many requests are under way at a time, for a server that is far away.
const AT_ONCE: usize = 8;
/// So often the locks on the screen are checked for their age.
const STEP: Duration = Duration::from_millis(100);

/// A lock at one moment.
#[derive(Debug)]
pub(super) struct Look {
    pub(super) lock: Inspection,
    /// The first waiters; `None` if they were not asked for.
    pub(super) queue: Option<Vec<Waiter>>,
    /// The lock was looked at then, or a little later.
    pub(super) at: Instant,
}

impl Look {
    pub(super) fn longest_wait(&self) -> Option<Duration> {
        self.queue.iter().flatten().filter_map(|waiter| waiter.waited).max()
    }
}

pub(super) enum Report {
    /// All locks that were in use at this moment.
    All(Vec<Look>, Box<Conditions>, Instant),
    Some(Vec<Look>),
    ListFailed(Error),
    LookFailed(Error),
    /// What came of a release by force, in words.
    Forced(String),
}

pub(super) struct Lookout {
    client: Client,
    news: Sender<News>,
    /// The locks on the screen that the list does not keep fresh.
    focus: Arc<Mutex<Vec<String>>>,
}

impl Lookout {
    pub(super) fn begin(client: &Client, subject: &Subject, news: Sender<News>) -> Self {
        let focus = Arc::<Mutex<Vec<String>>>::default();
        let (lister, all) = (client.clone(), subject.clone());
        let mut watch = Watch::new();
        repeat(subject.interval, news.clone(), move || {
            Some(list(&lister, &all, &mut watch).map_err(Report::ListFailed))
        });
        let (looker, wanted) = (client.clone(), focus.clone());
        repeat(STEP, news.clone(), move || {
            let names = std::mem::take(&mut *wanted.lock().unwrap_or_else(PoisonError::into_inner));
            let looks = || side_by_side(&names, |name| look(&looker, name)).map(Report::Some);
            (!names.is_empty()).then(|| looks().map_err(Report::LookFailed))
        });
        Self { client: client.clone(), news, focus }
    }

    /// Has these locks looked at soon.
    pub(super) fn focus_on(&self, names: Vec<String>) {
        *self.focus.lock().unwrap_or_else(PoisonError::into_inner) = names;
    }

    /// Has the holders that were `shown` lose the lock.
    pub(super) fn release(&self, shown: Inspection) {
        let (client, news) = (self.client.clone(), self.news.clone());
        thread::spawn(move || {
            // Nobody listens if the user has quit.
            let _ = news.send(News::Server(Report::Forced(release(&client, &shown))));
            if let Ok(look) = look(&client, &shown.name) {
                let _ = news.send(News::Server(Report::Some(vec![look])));
            }
        });
    }
}

fn release(client: &Client, shown: &Inspection) -> String {
    match client.inspect(&shown.name).map(|now| release_shown(client, shown, now)) {
        Ok(Ok(forced)) => forced.told(),
        Ok(Err(error)) if error.is_ambiguous() => format!("perhaps released: {error}"),
        Ok(Err(error)) | Err(error) => format!("not released: {error}"),
    }
}

/// Reports what `ask` finds, again and again, on a new thread.
fn repeat(
    interval: Duration,
    news: Sender<News>,
    mut ask: impl FnMut() -> Option<Result<Report, Report>> + Send + 'static,
) {
    thread::spawn(move || {
        let mut pace = Pace::default();
        loop {
            let (begun, mut pause) = (Instant::now(), interval);
            if let Some(found) = ask() {
                pause = pause.max(pace.pause_after(begun.elapsed(), found.is_ok()));
                if news.send(News::Server(found.unwrap_or_else(|failure| failure))).is_err() {
                    return;
                }
            }
            thread::sleep(pause);
        }
    });
}

/// How long the last successful look took.
#[derive(Default)]
struct Pace(Option<Duration>);

impl Pace {
    fn pause_after(&mut self, took: Duration, has_succeeded: bool) -> Duration {
        if !has_succeeded {
            // The time went by in waiting, and people want to see soon that the server is back.
            return took.max(Duration::from_secs(1));
        }
        // One slow look is a server that has stalled, and no reason for an old picture.
        REST * self.0.replace(took).map_or(took, |before| before.min(took))
    }
}

fn list(client: &Client, subject: &Subject, watch: &mut Watch) -> Result<Report, Error> {
    let at = Instant::now();
    let conditions = watch.ask(client);
    let found = look::list(client, &subject.pattern, subject.limit, &conditions)?;
    let mut looks: Vec<_> = found.into_iter().map(|lock| Look { lock, queue: None, at }).collect();
    let mut wanted: Vec<_> = looks.iter_mut().filter(|look| look.lock.waiters > 0).collect();
    wanted.sort_by_key(|look| Reverse(look.lock.waiters));
    wanted.truncate(QUEUES_MOST);
    // A long list is old by now, so a queue is read together with its holders.
    let fresh = side_by_side(&wanted, |listed| look(client, &listed.lock.name))?;
    for (listed, look) in wanted.into_iter().zip(fresh) {
        *listed = look;
    }
    Ok(Report::All(looks, Box::new(conditions), at))
}

fn look(client: &Client, name: &str) -> Result<Look, Error> {
    let (at, mut lock) = (Instant::now(), client.inspect(name)?);
    let queue = (lock.waiters > 0).then(|| living(client, name, &mut lock.waiters)).transpose()?;
    Ok(Look { lock, queue, at })
}

/// The answers for all items, in their order.
fn side_by_side<Item: Sync, Answer: Send>(
    items: &[Item],
    ask: impl Fn(&Item) -> Result<Answer, Error> + Sync,
) -> Result<Vec<Answer>, Error> {
    thread::scope(|scope| {
        let shares = items.chunks(items.len().div_ceil(AT_ONCE).max(1));
        let asking: Vec<_> = shares
            .map(|share| scope.spawn(|| share.iter().map(&ask).collect::<Result<Vec<_>, _>>()))
            .collect();
        let mut answers = Vec::new();
        for thread in asking {
            answers.extend(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?);
        }
        Ok(answers)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_rests_after_slow_looks_but_not_after_one_stall() {
        let (mut pace, ms) = (Pace::default(), Duration::from_millis);
        assert_eq!(pace.pause_after(ms(10), true), ms(190));
        assert_eq!(pace.pause_after(ms(3000), true), ms(190));
        assert_eq!(pace.pause_after(ms(2000), true), ms(38_000));
        assert_eq!(pace.pause_after(ms(5000), false), ms(5000));
    }
}
