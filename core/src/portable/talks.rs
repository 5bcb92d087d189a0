//! Conversations with servers that are asked for no locks: Sentinels, and members of a cluster. One
//! question comes after the other, on a connection of its own.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use super::about::{About, Place};

use crate::backend::not_understood;
use crate::backend::redis::command::Command;
use crate::backend::redis::introduction::{Introduction, Kind, Name};
use crate::backend::redis::refusal;
use crate::backend::redis::resp::{Decoder, Received, Reply};
use crate::backend::redis::sentinel::known::{self, Primary, SWITCHED};
use crate::backend::redis::slots;
use crate::backend::redis::wire::broken;
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::base::url::Host;
use crate::decisions::machine::numbered::Numbered;

/// A handshake that takes longer makes us ask without one.
const NO_HANDSHAKE: Duration = Duration::from_millis(500);

/// What somebody is asked about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Subject {
    /// What it is itself.
    Kind,
    /// Which server a Sentinel takes for the primary.
    Primary,
    /// The same, of one that has said that another server takes over.
    NewPrimary,
    /// A Sentinel is to say when another server takes over.
    Switches,
    /// Which server of a cluster has which slot.
    Slots,
}

impl Subject {
    fn is_of_sentinel(self) -> bool {
        matches!(self, Self::Primary | Self::NewPrimary | Self::Switches)
    }
}

/// What was said.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(super) enum Said {
    Kind(Kind),
    Primary(Primary),
    /// Another server may have taken over; more may follow.
    Switch,
    Slots(Vec<Option<Host>>),
}

/// What came of a conversation; after anything but a switch it is over.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(super) enum News {
    Connect { connection: u32, place: Place, is_private: bool },
    Close(u32),
    Said { subject: Subject, host: Host, said: Result<Said> },
}

/// The question that is outstanding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Question {
    /// Whether it speaks without TLS.
    Ping,
    /// Whether it takes a password of its own, or that of the servers, which it may refuse.
    OwnLogin,
    Login,
    Hello,
    Info,
    Masters,
    Address,
    Subscription(usize),
    /// None: it speaks when there is something to tell.
    Messages,
    Slots,
}

/// How a Sentinel is connected to whose servers speak TLS: many Sentinels speak none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Privacy {
    /// As the URL says.
    Settled,
    /// By TLS, until then.
    Tried(Moment),
    /// Without, to see whether it answers. Then it gets no password.
    Without,
}

#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
struct Talk {
    subject: Subject,
    host: Host,
    deadline: Moment,
    privacy: Privacy,
    is_open: bool,
    question: Question,
    decoder: Decoder,
    unsent: Vec<u8>,
    /// Whom it takes for the primary, before it has said where that is now.
    primary: Option<Primary>,
}

/// All that are under way, by the numbers of their connections.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(super) struct Talks {
    about: Arc<About>,
    all: Numbered<u32, Talk>,
    /// Odd numbers; those to servers that are asked for locks have even ones.
    last: u32,
    pub(super) news: VecDeque<News>,
}

/// What follows from an answer.
enum Next {
    Ask(Question, Command),
    Say(Said),
    SayAndListen(Said),
}

impl Talks {
    pub(super) fn new(about: Arc<About>) -> Self {
        Self { about, all: Numbered::default(), last: u32::MAX, news: VecDeque::new() }
    }

    pub(super) fn has(connection: u32) -> bool {
        connection % 2 == 1
    }

    /// Begins one: [`News::Said`] follows.
    pub(super) fn ask(&mut self, subject: Subject, host: Host, deadline: Moment, now: Moment) {
        let is_private = self.about.tls.is_some();
        let privacy = if is_private && subject.is_of_sentinel() {
            Privacy::Tried(deadline.min(now + NO_HANDSHAKE))
        } else {
            Privacy::Settled
        };
        self.connect(subject, host, deadline, privacy);
    }

    fn connect(&mut self, subject: Subject, host: Host, deadline: Moment, privacy: Privacy) {
        self.last = self.last.wrapping_add(2);
        let is_private = self.about.tls.is_some() && privacy != Privacy::Without;
        let place = Place::Host(host.clone());
        self.news.push_back(News::Connect { connection: self.last, place, is_private });
        let talk = Talk {
            subject,
            host,
            deadline,
            privacy,
            is_open: false,
            question: Question::Ping,
            decoder: Decoder::default(),
            unsent: Vec::new(),
            primary: None,
        };
        self.all.insert(self.last, talk);
    }

    pub(super) fn connected(&mut self, connection: u32) {
        let Some(talk) = self.all.get_mut(&connection) else { return };
        talk.is_open = true;
        let first = if talk.privacy == Privacy::Without {
            Ok(Next::Ask(Question::Ping, Command::new("PING")))
        } else {
            talk.privacy = Privacy::Settled;
            talk.log_in(&self.about)
        };
        self.go_on(connection, first);
    }

    pub(super) fn received(&mut self, connection: u32, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let Some(talk) = self.all.get_mut(&connection) else { return };
            if talk.decoder.receive(&mut bytes).is_err() {
                return;
            }
            while let Some(talk) = self.all.get_mut(&connection)
                && let Some(received) = talk.decoder.next_received()
            {
                let next = match received {
                    Ok(Received::Reply(reply)) => talk.answered(reply, &self.about),
                    Ok(Received::Push(_)) => continue,
                    Err(_) => Err(broken("an answer could not be parsed")),
                };
                self.go_on(connection, next);
            }
        }
    }

    fn go_on(&mut self, connection: u32, next: Result<Next>) {
        let Some(talk) = self.all.get_mut(&connection) else { return };
        let said = match next {
            Ok(Next::Ask(question, command)) => {
                talk.question = question;
                return command.write(&mut talk.unsent);
            }
            Ok(Next::SayAndListen(said)) => {
                let (subject, host) = (talk.subject, talk.host.clone());
                return self.news.push_back(News::Said { subject, host, said: Ok(said) });
            }
            Ok(Next::Say(said)) => Ok(said),
            Err(error) => Err(error),
        };
        self.end(connection, said);
    }

    fn end(&mut self, connection: u32, said: Result<Said>) {
        let Some(Talk { subject, host, .. }) = self.all.remove(&connection) else { return };
        self.news.push_back(News::Close(connection));
        self.news.push_back(News::Said { subject, host, said });
    }

    /// It has ended, or could not be opened.
    pub(super) fn broken(&mut self, connection: u32, cause: u32, why: &str, now: Moment) {
        let Some(talk) = self.all.get(&connection) else { return };
        if talk.is_open && talk.privacy != Privacy::Without {
            return self.end(connection, Err(broken(why)));
        }
        let (name, place) = (Name(&talk.host).to_string(), Place::Host(talk.host.clone()));
        let unreachable = || Error::unavailable(format!("{name} can't be reached: {why}"));
        let error = self.about.failed_handshake(&name, &place, cause, why);
        self.not_opened(connection, error.unwrap_or_else(unreachable), now);
    }

    /// It did not come to a first answer. Of a Sentinel that may be because it speaks no TLS.
    fn not_opened(&mut self, connection: u32, why: Error, now: Moment) {
        let Some(talk) = self.all.get(&connection) else { return };
        let (subject, host, deadline) = (talk.subject, talk.host.clone(), talk.deadline);
        let next = match talk.privacy {
            Privacy::Tried(_) if now < deadline => Privacy::Without,
            // It does: the handshake just takes long.
            Privacy::Without if now < deadline => Privacy::Settled,
            _ => return self.end(connection, Err(why)),
        };
        self.all.remove(&connection);
        self.news.push_back(News::Close(connection));
        self.connect(subject, host, deadline, next);
    }

    /// Ends those whose time is over.
    pub(super) fn wake(&mut self, now: Moment) {
        let due = self.all.iter().filter(|(_, talk)| talk.due() <= now);
        for connection in due.map(|(&connection, _)| connection).collect::<Vec<_>>() {
            let Some(talk) = self.all.get(&connection) else { continue };
            let late = if talk.is_open {
                Error::unavailable("the server did not answer in time")
            } else {
                self.about.not_opened_in_time(&Name(&talk.host).to_string())
            };
            if matches!(talk.privacy, Privacy::Tried(_)) && now < talk.deadline {
                self.not_opened(connection, late, now);
            } else {
                self.end(connection, Err(late));
            }
        }
    }

    pub(super) fn wake_at(&self) -> Moment {
        self.all.values().map(Talk::due).fold(Moment::NEVER, Moment::min)
    }

    pub(super) fn to_write(&self) -> impl Iterator<Item = (u32, &[u8])> {
        let unsent = self.all.iter().filter(|(_, talk)| !talk.unsent.is_empty());
        unsent.map(|(&connection, talk)| (connection, &*talk.unsent))
    }

    pub(super) fn written(&mut self, connection: u32, count: usize) {
        if let Some(talk) = self.all.get_mut(&connection) {
            talk.unsent.drain(..count.min(talk.unsent.len()));
        }
    }

    /// Ends all of them, without an answer.
    pub(super) fn close(&mut self) {
        for connection in std::mem::take(&mut self.all).keys().copied() {
            self.news.push_back(News::Close(connection));
        }
    }
}

impl Talk {
    fn due(&self) -> Moment {
        match (self.privacy, self.question) {
            (Privacy::Tried(until), _) if !self.is_open => until,
            (_, Question::Messages) => Moment::NEVER,
            _ => self.deadline,
        }
    }

    fn log_in(&mut self, about: &About) -> Result<Next> {
        if self.subject.is_of_sentinel()
            && let Some(auth) = about.login_to_sentinel()?
        {
            return Ok(Next::Ask(Question::OwnLogin, auth));
        }
        // Most Sentinels have no password, and refuse one. Those that want another say so at the next question.
        match about.login()? {
            Some(auth) => Ok(Next::Ask(Question::Login, auth)),
            None => Ok(self.first_question()),
        }
    }

    fn first_question(&self) -> Next {
        let (question, words): (_, &[&str]) = match self.subject {
            Subject::Kind => (Question::Hello, &["HELLO"]),
            Subject::Primary | Subject::NewPrimary => (Question::Masters, &["SENTINEL", "MASTERS"]),
            Subject::Switches => (Question::Subscription(0), &["SUBSCRIBE", SWITCHED[0]]),
            Subject::Slots => (Question::Slots, &["CLUSTER", "SLOTS"]),
        };
        ask(question, words)
    }

    fn answered(&mut self, reply: Reply, about: &About) -> Result<Next> {
        match self.question {
            Question::Ping => {
                let name = known::Name(&self.host);
                if about.login_to_sentinel()?.is_some() {
                    return Err(refusal::of_overheard_sentinel(&name));
                }
                tracing::debug!("{name} does not speak TLS, so it gets no password");
                self.privacy = Privacy::Settled;
                Ok(self.first_question())
            }
            Question::OwnLogin => match reply {
                Reply::Error(error) => Err(refusal::of_sentinel(&known::Name(&self.host), &error)),
                _ => Ok(self.first_question()),
            },
            Question::Login => {
                if self.subject == Subject::Slots {
                    let may_change = about.url.login.may_change();
                    let let_in = reply.into_result();
                    let_in.map_err(|error| if may_change { error.may_pass() } else { error })?;
                }
                Ok(self.first_question())
            }
            // The documented user may say HELLO, and not INFO.
            Question::Hello if Introduction::read(&reply).mode.is_none() => {
                Ok(ask(Question::Info, &["INFO", "server"]))
            }
            Question::Hello | Question::Info => {
                Ok(Next::Say(Said::Kind(Kind::read(&reply, &Name(&self.host))?)))
            }
            Question::Masters => {
                if let Reply::Error(error) = &reply {
                    return Err(refusal::of_sentinel(&known::Name(&self.host), error));
                }
                let asked = about.url.sentinel.as_ref().and_then(|of| of.group.as_deref());
                let primary = known::choose(known::read_groups(&reply), asked)?;
                // While it replaces the primary, only the answer to this names the new one.
                let mut which = Command::new("SENTINEL");
                which.arg("GET-MASTER-ADDR-BY-NAME").arg(&primary.group);
                self.primary = Some(primary);
                Ok(Next::Ask(Question::Address, which))
            }
            Question::Address => self.named(&reply, about),
            Question::Subscription(at) => {
                reply.into_result()?;
                if let Some(channel) = SWITCHED.get(at + 1) {
                    Ok(ask(Question::Subscription(at + 1), &["SUBSCRIBE", channel]))
                } else {
                    self.question = Question::Messages;
                    // There may have been one before.
                    Ok(Next::SayAndListen(Said::Switch))
                }
            }
            Question::Messages => {
                reply.into_result()?;
                Ok(Next::SayAndListen(Said::Switch))
            }
            Question::Slots => {
                let owners = slots::read(&reply.into_result()?, &self.host);
                let owners = owners.ok_or_else(|| not_understood("CLUSTER SLOTS"))?;
                let reached = |owner: Option<Host>| owner.map(|host| about.url.reached_by(host));
                Ok(Next::Say(Said::Slots(owners.into_iter().map(reached).collect())))
            }
        }
    }

    /// A Sentinel has said where the primary is.
    fn named(&mut self, reply: &Reply, about: &About) -> Result<Next> {
        let Some(mut primary) = self.primary.take() else {
            return Err(not_understood("SENTINEL MASTERS"));
        };
        if let Reply::List(address) = reply
            && let [ip, port] = &address[..]
            && let (Some(ip), Some(port)) =
                (ip.text(), port.text().and_then(|port| port.parse().ok()))
        {
            primary.host = (ip.to_owned(), port);
        }
        primary.host = about.url.reached_by(primary.host);
        Ok(Next::Say(Said::Primary(primary)))
    }
}

fn ask(question: Question, words: &[&str]) -> Next {
    let mut command = Command::new(words[0]);
    for word in &words[1..] {
        command.arg(word);
    }
    Next::Ask(question, command)
}
