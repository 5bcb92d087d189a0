//! The servers of a cluster: which one has a lock, as they say themselves.

use std::sync::Arc;
use std::time::Duration;

use super::about::About;
use super::talks::{Said, Subject, Talks};
use crate::backend::redis::refusal;
use crate::backend::redis::slots::{SLOTS, slot_of, tag_in};
use crate::base::clock::Moment;
use crate::base::error::{Elsewhere, Error, Result};
use crate::base::url::Host;
use crate::decisions::machine::numbered::Numbered;

/// How many servers are asked at once for the map: one of them may be down.
const ASKED: usize = 3;
/// How long they are asked if we know a map from before: some of it is right.
const KNOWN: Duration = Duration::from_secs(1);
/// The map is asked for again after so long at the earliest.
const PAUSE: Duration = Duration::from_millis(100);
/// The pauses grow up to this. After some 8 s, the next use of a lock asks.
const LONGEST_PAUSE: Duration = Duration::from_secs(2);
/// Where one slot has moved others may have, too: the map is asked for again if it is older than this.
const OLD: Duration = Duration::from_secs(1);

/// What a client knows of a cluster. Its servers have numbers from 1 on.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(super) struct Cluster {
    about: Arc<About>,
    /// The number of each slot's server; 0 for none. Empty until the map is known.
    owners: Vec<u32>,
    servers: Numbered<u32, Shard>,
    last_number: u32,
    /// When we learned all that.
    learned: Option<Moment>,
    /// How often servers were asked for it.
    asked: usize,
    /// Whether the map is to be asked for before it is used again.
    is_doubted: bool,
    /// The same for the slots of these servers alone, which have not answered. Requests to the
    /// others don't wait for the map: it may take a second each time.
    doubted_servers: Vec<u32>,
    /// Set while servers are asked, or are about to be.
    asking: Option<Asking>,
    /// Servers that do not answer, and may have an heir soon: when to ask for that, and the pause after it.
    silent: Numbered<u32, (Moment, Duration)>,
}

/// One of its servers.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
struct Shard {
    host: Host,
    /// A hash tag whose slot it has, and with it the channel on which we hear of grants there.
    tag: Option<String>,
}

#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
struct Asking {
    /// When they are asked, or [`Moment::NEVER`] if they were.
    at: Moment,
    deadline: Moment,
    left: usize,
    failure: Option<Error>,
    /// Whether one has answered that knows of no slots: it was taken out of the cluster, or is not in it yet.
    is_empty: bool,
}

/// Hash tags whose slots a server has.
#[derive(Clone, Debug, Default)]
pub(super) struct Tags {
    /// That of the channel on which we hear of grants there.
    pub(super) channel: Option<String>,
    /// Another one.
    pub(super) far: Option<String>,
}

/// What follows from a new map.
#[derive(Debug, Default)]
pub(super) struct Changes {
    /// Servers to be known by their numbers.
    pub(super) opened: Vec<(u32, Host, Tags)>,
    /// Those that have no locks any more.
    pub(super) left: Vec<u32>,
    /// Those that have slots now of others that are gone.
    pub(super) heirs: Vec<u32>,
}

/// What is known after an answer.
pub(super) enum Learned {
    Nothing,
    Map(Changes),
    Failed(Error),
}

impl Cluster {
    pub(super) fn new(about: Arc<About>) -> Self {
        Self {
            about,
            owners: Vec::new(),
            servers: Numbered::default(),
            last_number: 0,
            learned: None,
            asked: 0,
            is_doubted: false,
            doubted_servers: Vec::new(),
            asking: None,
            silent: Numbered::default(),
        }
    }

    fn slot(&self, lock: &str) -> usize {
        match &*self.about.prefix {
            "" => slot_of(lock),
            prefix => slot_of(&[prefix, lock].concat()),
        }
    }

    /// The number of the server that has a lock, as far as we know; 0 if we don't.
    pub(super) fn number_of(&self, lock: &str) -> u32 {
        self.owners.get(self.slot(lock)).copied().unwrap_or(0)
    }

    /// The same, if that is known for certain.
    pub(super) fn known_server(&self, lock: &str) -> Option<u32> {
        Some(self.number_of(lock)).filter(|&number| number != 0 && !self.is_doubted)
    }

    /// Whether a request about this lock, or about none, may go by the map as it is.
    pub(super) fn is_known(&self, lock: Option<&str>) -> bool {
        let is_its_server = |server: &u32| lock.is_some_and(|lock| self.number_of(lock) == *server);
        self.learned.is_some()
            && !self.is_doubted
            && !self.doubted_servers.iter().any(is_its_server)
    }

    /// Any of its servers, if possible one that answers.
    pub(super) fn any(&self) -> Option<u32> {
        let answers = |server: &&u32| !self.silent.contains_key(server);
        self.servers.keys().find(answers).or_else(|| self.servers.keys().next()).copied()
    }

    pub(super) fn doubt(&mut self) {
        self.is_doubted = true;
    }

    /// A server does not answer: another one may be about to take its place.
    pub(super) fn note_silence(&mut self, server: u32, now: Moment) {
        if !self.doubted_servers.contains(&server) {
            self.doubted_servers.push(server);
        }
        if !self.silent.contains_key(&server) {
            self.silent.insert(server, (now + PAUSE, PAUSE));
        }
    }

    /// It does again.
    pub(super) fn has_answered(&mut self, server: u32) {
        self.silent.remove(&server);
    }

    fn number_at(&self, host: &Host) -> Option<u32> {
        self.servers.iter().find(|(_, known)| known.host == *host).map(|(&number, _)| number)
    }

    /// Notes what a server says that was asked for a lock which it has not.
    pub(super) fn learn(&mut self, elsewhere: &Elsewhere, asked: u32, now: Moment) {
        let (slot, to) = match elsewhere {
            Elsewhere::Moved { slot, to } => (*slot, to),
            // Its owner is right.
            Elsewhere::Moving(_) | Elsewhere::Split => return,
            Elsewhere::Nowhere | Elsewhere::InCluster => return self.doubt(),
        };
        let known = self.number_at(&self.reached_by(to, asked));
        if let (Some(owner), Some(number)) = (self.owners.get_mut(slot), known) {
            *owner = number;
        }
        let is_old = self.learned.is_none_or(|learned| now.since(learned) > OLD);
        self.is_doubted |= known.is_none() || is_old;
    }

    /// The server to which a lock is just moving; with its host if it was not known before.
    pub(super) fn target(&mut self, to: &Host, asked: u32) -> (u32, Option<Host>) {
        let to = self.reached_by(to, asked);
        if let Some(number) = self.number_at(&to) {
            return (number, None);
        }
        self.last_number += 1;
        self.servers.insert(self.last_number, Shard { host: to.clone(), tag: None });
        (self.last_number, Some(to))
    }

    /// A server that names no host means the one that was asked.
    fn reached_by(&self, (host, port): &Host, asked: u32) -> Host {
        let own = || self.servers.get(&asked).map(|shard| shard.host.0.clone());
        let host = Some(host.clone()).filter(|host| !host.is_empty()).or_else(own);
        self.about.url.reached_by((host.unwrap_or_default(), *port))
    }
}

/// How the map is learned.
impl Cluster {
    /// Has some servers asked for the map, unless that is under way.
    pub(super) fn ask(&mut self, deadline: Moment, now: Moment) {
        if self.asking.is_some() {
            return;
        }
        let (at, deadline) = match self.learned {
            Some(learned) => (now.max(learned + PAUSE), deadline.min(now + KNOWN)),
            None => (now, deadline),
        };
        self.asking = Some(Asking { at, deadline, left: 0, failure: None, is_empty: false });
    }

    /// Does what is due.
    pub(super) fn wake(&mut self, talks: &mut Talks, now: Moment) {
        let due = self.silent.iter_mut().filter(|(_, (at, _))| *at <= now);
        let mut asks = false;
        for (_, (at, pause)) in due {
            asks = true;
            *pause = pause.mul_f64(1.25);
            *at = now + *pause;
        }
        let is_over = |(_, (_, pause)): &(&u32, &(Moment, Duration))| *pause >= LONGEST_PAUSE;
        let over = self.silent.iter().filter(is_over).map(|(&server, _)| server);
        for server in over.collect::<Vec<_>>() {
            self.silent.remove(&server);
        }
        if asks {
            self.ask(now + KNOWN, now);
        }
        if self.asking.as_ref().is_none_or(|asking| asking.at > now) {
            return;
        }
        let hosts = self.to_ask();
        self.asked += 1;
        let Some(asking) = &mut self.asking else { return };
        asking.at = Moment::NEVER;
        asking.left = hosts.len();
        for host in hosts {
            talks.ask(Subject::Slots, host, asking.deadline, now);
        }
    }

    pub(super) fn next(&self) -> Moment {
        let asking = self.asking.as_ref().map_or(Moment::NEVER, |asking| asking.at);
        self.silent.values().map(|(at, _)| *at).fold(asking, Moment::min)
    }

    /// Some of the servers, others each time.
    fn to_ask(&self) -> Vec<Host> {
        let known = self.servers.values().map(|shard| &shard.host);
        let mut hosts = Vec::new();
        for host in known.chain(self.about.hosts()) {
            if !hosts.contains(host) {
                hosts.push(host.clone());
            }
        }
        let count = hosts.len().max(1);
        hosts.rotate_left(self.asked % count);
        hosts.truncate(ASKED);
        hosts
    }

    /// One of them has answered.
    pub(super) fn heard(&mut self, said: Result<Said>, now: Moment) -> Learned {
        let Some(asking) = &mut self.asking else { return Learned::Nothing };
        asking.left = asking.left.saturating_sub(1);
        match said {
            Ok(Said::Slots(owners)) if owners.iter().any(Option::is_some) => {
                self.asking = None;
                return Learned::Map(self.take_in(owners, now));
            }
            Ok(_) => asking.is_empty = true,
            // What one of them says tells more than that another can't be reached.
            Err(error) if asking.failure.as_ref().is_none_or(Error::is_retryable) => {
                asking.failure = Some(error);
            }
            Err(_) => {}
        }
        if asking.left > 0 {
            return Learned::Nothing;
        }
        let Some(asking) = self.asking.take() else { return Learned::Nothing };
        if asking.is_empty {
            return Learned::Map(self.take_in(vec![None; SLOTS], now));
        }
        let failure = asking.failure.unwrap_or_else(refusal::of_unix_socket);
        if self.learned.is_some() && failure.is_retryable() {
            tracing::debug!(
                "no server of the cluster answers, so the last known slot map is used: {failure}"
            );
            // Otherwise it would be asked for anew at once, and nothing be sent by connections that still work.
            self.is_doubted = false;
            self.doubted_servers.clear();
            return Learned::Map(Changes::default());
        }
        Learned::Failed(failure)
    }

    /// Goes by this map from here on.
    fn take_in(&mut self, said: Vec<Option<Host>>, now: Moment) -> Changes {
        let mut hosts = Vec::<(Host, u32)>::new();
        let mut owners = vec![0; SLOTS];
        for (owner, host) in owners.iter_mut().zip(said) {
            let Some(host) = host else { continue };
            // Slots that follow each other have the same server, as a rule.
            let known = hosts.iter().rev().find(|(known, _)| *known == host);
            *owner = known.map_or(0, |(_, number)| *number);
            if *owner == 0 {
                *owner = self.number_at(&host).unwrap_or_else(|| {
                    self.last_number += 1;
                    self.last_number
                });
                hosts.push((host, *owner));
            }
        }
        let before = std::mem::replace(&mut self.owners, owners);
        let mut left = std::mem::take(&mut self.servers);
        let mut changes = Changes::default();
        for (host, number) in hosts {
            let known = left.remove(&number);
            // The channel of one that has lost its slot has gone with that.
            let is_heard = |tag: &String| self.owners[slot_of(tag)] == number;
            let tag = known.and_then(|known| known.tag).filter(is_heard);
            let is_new = tag.is_none();
            let tag = tag.or_else(|| tag_in(|slot| self.owners[slot] == number));
            if is_new {
                let of_channel = tag.as_deref().map(slot_of);
                let is_far = |slot| self.owners[slot] == number && Some(slot) != of_channel;
                let tags = Tags { channel: tag.clone(), far: tag_in(is_far) };
                changes.opened.push((number, host.clone(), tags));
            }
            self.servers.insert(number, Shard { host, tag });
        }
        self.learned = Some(now);
        self.is_doubted = false;
        self.doubted_servers.clear();
        for (before, &after) in before.iter().zip(&self.owners) {
            if *before != after && left.contains_key(before) && !changes.heirs.contains(&after) {
                changes.heirs.push(after);
            }
        }
        changes.left = left.keys().copied().collect();
        changes
    }
}
