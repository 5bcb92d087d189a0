//! Which server has a lock: the only one, the primary that Sentinels name, or one of a cluster. A client finds out what
//! answers where its URL leads, and then goes by that.

use std::sync::Arc;
use std::time::Duration;

use super::about::{About, Place};
use super::cluster::{Changes, Cluster, Learned, Tags};
use super::links::{Links, News, Question};
use super::sentinels::{Found, Sentinels};
use super::talks::{Said, Subject};
use crate::backend::redis::introduction::Kind;
use crate::backend::redis::refusal::{self, no_server, taken_over};
use crate::backend::{Scope, Signal};
use crate::base::clock::Moment;
use crate::base::error::{Elsewhere, Error, LossReason, Result};
use crate::base::url::Host;
use crate::decisions::machine::Servers;

/// A lock that is on its way from one server to another is asked for again after this pause at first, and
/// after `LONGEST` at last.
const PAUSE: Duration = Duration::from_millis(2);
const LONGEST: Duration = Duration::from_millis(100);
/// So many redirections are followed at once.
const REDIRECTS: u32 = 4;

/// The way of one request.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(super) struct Route {
    /// The server that was asked, or is waited for.
    pub(super) server: Option<u32>,
    /// The server to which the lock is just moving, if it is there already: it needs to hear that we know that.
    pub(super) target: Option<u32>,
    /// Whether the lock's keys are on two servers, so that none can serve more than one of them.
    pub(super) is_split: bool,
    redirects: u32,
    pause: Duration,
    /// Why it could not be sent before: what the end of its time cuts short says less.
    pub(super) failure: Option<Error>,
    /// The connection of its caller's own that it goes by.
    #[cfg(feature = "model")]
    pub(super) line: Option<u32>,
}

impl Default for Route {
    fn default() -> Self {
        Self {
            server: None,
            target: None,
            is_split: false,
            redirects: 0,
            pause: PAUSE,
            failure: None,
            #[cfg(feature = "model")]
            line: None,
        }
    }
}

/// How a server is asked that may not be the right one any more.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Manner {
    pub(super) is_split: bool,
    pub(super) asking: bool,
}

impl Route {
    pub(super) fn manner(&self) -> Manner {
        Manner { is_split: self.is_split, asking: self.target.is_some() }
    }
}

/// The servers of one client.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(super) enum Topology {
    /// The one that the URL names. Its number is 0.
    One,
    /// The URL names several hosts, and does not say what they are: how many are still to answer, and why others
    /// can't.
    Unknown {
        left: usize,
        failure: Option<Error>,
    },
    /// The primary has the number 0.
    Sentinels(Sentinels),
    Cluster(Box<Cluster>),
}

impl Topology {
    pub(super) fn new(about: &Arc<About>) -> Self {
        if about.url.sentinel.is_some() {
            Self::Sentinels(Sentinels::new(about.hosts().to_vec()))
        } else if about.url.cluster {
            Self::Cluster(Box::new(Cluster::new(about.clone())))
        } else if about.hosts().len() > 1 {
            Self::Unknown { left: 0, failure: None }
        } else {
            Self::One
        }
    }

    pub(super) fn cluster(&self) -> Option<&Cluster> {
        match self {
            Self::Cluster(cluster) => Some(cluster),
            _ => None,
        }
    }

    pub(super) fn cluster_mut(&mut self) -> Option<&mut Cluster> {
        match self {
            Self::Cluster(cluster) => Some(cluster),
            _ => None,
        }
    }

    /// Whether a server may be replaced by one of its replicas, as far as we know.
    pub(super) fn has_replicas(&self) -> bool {
        matches!(self, Self::Sentinels(_) | Self::Cluster(_))
    }

    pub(super) fn has_sentinels(&self) -> bool {
        matches!(self, Self::Sentinels(_))
    }

    /// When something is due.
    pub(super) fn next(&self) -> Moment {
        match self {
            Self::One | Self::Unknown { .. } => Moment::NEVER,
            Self::Sentinels(sentinels) => sentinels.next(),
            Self::Cluster(cluster) => cluster.next(),
        }
    }
}

impl<P: Clone> Servers for Links<P> {
    fn is_in(&self, lock: &str, scope: &Scope) -> bool {
        match scope {
            Scope::Lock(name) => lock == name,
            Scope::Server(server) => {
                self.topology.cluster().map_or(0, |cluster| cluster.number_of(lock)) == *server
            }
            Scope::All => true,
        }
    }

    fn why_refused(&self, lock: &str, confirmed: Moment) -> LossReason {
        let server = self.topology.cluster().map_or(0, |cluster| cluster.number_of(lock));
        if self.servers.has_failed_over(server, confirmed) {
            LossReason::FailedOver
        } else {
            LossReason::Refused
        }
    }
}

impl<P: Clone> Links<P> {
    /// The open server that a request goes to; `None` if it has to wait, for a connection or until that is known.
    pub(super) fn server_for(&mut self, request: u64, now: Moment) -> Result<Option<u32>> {
        let Some(asked) = self.asked.get(&request) else { return Ok(None) };
        let deadline = asked.times.deadline;
        #[cfg(feature = "model")]
        if let Some(line) = asked.route.line {
            self.set_server(request, Some(line));
            return Ok(self.open_line(line, now).then_some(line));
        }
        let server = match (&mut self.topology, asked.route.target, asked.question.lock()) {
            (_, Some(target), _) => target,
            (Topology::One | Topology::Sentinels(_), ..) => 0,
            (Topology::Unknown { .. }, ..) => {
                self.find_out(deadline, now);
                return Ok(None);
            }
            (Topology::Cluster(cluster), _, lock) if !cluster.is_known(lock) => {
                cluster.ask(deadline, now);
                self.set_server(request, None);
                return Ok(None);
            }
            (Topology::Cluster(cluster), _, Some(lock)) => {
                cluster.known_server(lock).ok_or_else(no_server)?
            }
            // Its servers are connected to when locks of theirs are used, and nothing is sent for this request.
            (Topology::Cluster(_), _, None) if self.servers.about.url.db == 0 => {
                return Ok(Some(0));
            }
            // One has to say whether it has the database.
            (Topology::Cluster(cluster), _, None) => match cluster.any() {
                Some(server) => server,
                None => return Err(no_server()),
            },
        };
        self.set_server(request, Some(server));
        if self.servers.is_open(server) {
            return Ok(Some(server));
        }
        self.open(server, now);
        Ok(None)
    }

    fn set_server(&mut self, request: u64, server: Option<u32>) {
        if let Some(asked) = self.asked.get_mut(&request) {
            asked.route.server = server;
        }
    }

    /// Opens a server, after its Sentinels have said where it is.
    pub(super) fn open(&mut self, server: u32, now: Moment) {
        if let (0, Topology::Sentinels(sentinels)) = (server, &mut self.topology) {
            let Some(host) = sentinels.primary() else {
                let deadline = now + self.servers.about.connect_timeout;
                return sentinels.ask(&mut self.talks, deadline, now);
            };
            let (host, name) = (host.clone(), sentinels.name());
            self.servers.set_place(server, Place::Host(host), name);
        }
        self.servers.open(server, now);
    }

    /// Sends what has waited for a connection, as far as there is one.
    pub(super) fn send_waiting(&mut self, now: Moment) {
        for request in std::mem::take(&mut self.waiting) {
            self.send(request, now);
        }
    }

    /// Fails those that have waited for this server, or to hear which one it is.
    fn fail_waiting(&mut self, server: Option<u32>, error: &Error, now: Moment) {
        let waits = |request: &u64| {
            self.asked.get(request).is_some_and(|asked| asked.route.server == server)
        };
        let (failed, rest) = self.waiting.iter().copied().partition(waits);
        self.waiting = rest;
        let failed: std::collections::VecDeque<u64> = failed;
        for request in failed {
            self.answered(request, 0, Err(error.clone().not_done()), now);
        }
    }

    /// A server can't be reached, or is of no use.
    pub(super) fn not_opened(&mut self, server: u32, error: &Error, now: Moment) {
        if self.servers.is_sentinel(server) && !matches!(self.topology, Topology::Sentinels(_)) {
            if self.servers.about.hosts().is_empty() {
                return self.fail_waiting(Some(server), &refusal::of_unix_socket(), now);
            }
            self.note_sentinels();
            return self.send_waiting(now);
        }
        if error.elsewhere() == Some(&Elsewhere::InCluster) {
            self.note_cluster();
            return self.send_waiting(now);
        }
        match &mut self.topology {
            Topology::Sentinels(sentinels) => sentinels.doubt(),
            Topology::Cluster(cluster) if error.is_retryable() => cluster.note_silence(server, now),
            _ => {}
        }
        self.fail_waiting(Some(server), error, now);
    }

    fn note_sentinels(&mut self) {
        let hosts = self.servers.about.hosts().to_vec();
        self.topology = Topology::Sentinels(Sentinels::new(hosts));
        self.servers.has_sentinels = true;
    }

    fn note_cluster(&mut self) -> &mut Cluster {
        if self.topology.cluster().is_none() {
            self.topology = Topology::Cluster(Box::new(Cluster::new(self.servers.about.clone())));
        }
        match &mut self.topology {
            Topology::Cluster(cluster) => cluster,
            _ => unreachable!("it was set just now"),
        }
    }

    /// Whether a request is asked again after this failure, which says that the lock is elsewhere; or, of one that only
    /// wants a connection, that another server may be about to take over.
    pub(super) fn goes_on(&mut self, request: u64, error: &Error, now: Moment) -> bool {
        let Some(asked) = self.asked.get_mut(&request) else { return false };
        let was_target = asked.route.target.take().is_some();
        let (server, deadline) = (asked.route.server, asked.times.deadline);
        let is_listening = matches!(asked.question, Question::Listen);
        let mut target = None;
        match (error.elsewhere(), server) {
            (Some(Elsewhere::InCluster), _) => drop(self.note_cluster()),
            (Some(elsewhere), _) => {
                let cluster = self.note_cluster();
                cluster.learn(elsewhere, server.unwrap_or(0), now);
                if let Elsewhere::Moving(to) = elsewhere {
                    let (number, host) = cluster.target(to, server.unwrap_or(0));
                    target = Some(number);
                    if let Some(host) = host {
                        self.servers.add(number, host, Tags::default());
                    }
                }
            }
            (None, Some(server)) if error.is_retryable() => {
                if let Some(cluster) = self.topology.cluster_mut()
                    && server != 0
                {
                    cluster.note_silence(server, now);
                }
            }
            _ => {}
        }
        let are_several = self.topology.has_replicas() || self.servers.about.hosts().len() > 1;
        let may_pass = is_listening && are_several && error.is_retryable();
        if error.elsewhere().is_none() && !may_pass {
            return false;
        }
        let Some(asked) = self.asked.get_mut(&request) else { return false };
        let route = &mut asked.route;
        route.is_split |= error.elsewhere() == Some(&Elsewhere::Split);
        let is_known =
            matches!(error.elsewhere(), Some(Elsewhere::InCluster | Elsewhere::Moved { .. }));
        route.redirects += u32::from(is_known && !was_target);
        // Servers that send us to and fro have not agreed yet.
        let at_once = target.is_some() || is_known && !was_target && route.redirects < REDIRECTS;
        let next = if at_once { now } else { now + route.pause };
        if next >= deadline {
            return false;
        }
        route.target = target;
        if at_once {
            self.send(request, now);
        } else {
            route.pause = (route.pause * 2).min(LONGEST);
            route.failure = Some(error.clone());
            self.later.insert((next, request));
        }
        true
    }

    /// Asks the hosts what they are, if the URL names several and does not say it.
    fn find_out(&mut self, deadline: Moment, now: Moment) {
        let Topology::Unknown { left: left @ 0, .. } = &mut self.topology else { return };
        let hosts = self.servers.about.hosts();
        *left = hosts.len();
        for host in hosts {
            self.talks.ask(Subject::Kind, host.clone(), deadline, now);
        }
    }

    /// Does what is due.
    pub(super) fn look_around(&mut self, now: Moment) {
        match &mut self.topology {
            Topology::One | Topology::Unknown { .. } => {}
            Topology::Sentinels(sentinels) => {
                let found = sentinels.wake(&mut self.talks, now);
                self.found(found, now);
            }
            Topology::Cluster(cluster) => cluster.wake(&mut self.talks, now),
        }
    }

    /// Somebody was asked which server has the locks.
    pub(super) fn was_told(
        &mut self,
        subject: Subject,
        host: Host,
        said: Result<Said>,
        now: Moment,
    ) {
        match (&mut self.topology, subject) {
            (Topology::Unknown { left, failure }, Subject::Kind) => {
                *left = left.saturating_sub(1);
                match said {
                    Ok(Said::Kind(Kind::Cluster)) => drop(self.note_cluster()),
                    Ok(Said::Kind(Kind::Sentinel)) => self.note_sentinels(),
                    Err(error) => {
                        if failure.as_ref().is_none_or(Error::is_retryable) {
                            *failure = Some(error);
                        }
                        if *left > 0 {
                            return;
                        }
                        let silent =
                            || Error::unavailable("none of the URL's hosts answered in time");
                        let error = failure.take().unwrap_or_else(silent);
                        return self.fail_waiting(None, &error, now);
                    }
                    Ok(_) => return,
                }
                self.send_waiting(now);
                self.look_around(now);
            }
            (Topology::Sentinels(sentinels), _) => {
                if let (Subject::Switches, Ok(Said::Switch)) = (subject, &said) {
                    // The message names the server that took over, but not when, and another one may follow it.
                    let deadline = now + Duration::from_secs(5);
                    return self.talks.ask(Subject::NewPrimary, host, deadline, now);
                }
                let found = sentinels.heard(subject, host, said, now);
                self.found(found, now);
            }
            (Topology::Cluster(cluster), Subject::Slots) => match cluster.heard(said, now) {
                Learned::Nothing => {}
                Learned::Map(changes) => self.take_in(changes, now),
                Learned::Failed(error) => self.fail_waiting(None, &error, now),
            },
            _ => {}
        }
    }

    fn found(&mut self, found: Found, now: Moment) {
        match found {
            Found::Nothing => {}
            Found::Primary => self.send_waiting(now),
            Found::Moved => {
                self.fail_over(now);
                self.send_waiting(now);
            }
            Found::Doubt => {
                if let Topology::Sentinels(sentinels) = &mut self.topology {
                    sentinels.ask(&mut self.talks, now + Duration::from_secs(5), now);
                }
            }
            Found::Failed(error) => self.fail_waiting(Some(0), &error, now),
        }
    }

    /// Another server has taken over as the primary. What the old one says does not count any more, though it may go on
    /// for a while as if nothing had happened.
    fn fail_over(&mut self, now: Moment) {
        tracing::info!("another server took over as the primary of {}", self.servers.about.url);
        self.servers.note_replaced(0, &taken_over(), now);
        self.news.push_back(News::Signal(Signal::Suspect(Scope::Server(0))));
        self.news.push_back(News::TakenOver);
    }

    /// The map of a cluster is known, or known anew.
    fn take_in(&mut self, changes: Changes, now: Moment) {
        for server in changes.left {
            self.servers.note_replaced(server, &taken_over(), now);
            self.servers.remove(server);
        }
        for (server, host, tags) in changes.opened {
            self.servers.note_replaced(server, &taken_over(), now);
            self.servers.add(server, host, tags);
        }
        if !changes.heirs.is_empty() {
            self.news.push_back(News::TakenOver);
        }
        for heir in changes.heirs {
            self.servers.note_take_over(heir, now);
            self.news.push_back(News::Signal(Signal::Suspect(Scope::Server(heir))));
        }
        self.send_waiting(now);
    }
}
