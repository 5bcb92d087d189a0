//! Lists the locks that are in use, and describes the servers for `fencelock doctor`.
//!
//! A server remembers the last fence of each name for a while, and most of those locks are free. So
//! the client scans for the fences' keys, and then asks which locks exist, many by one command.

use super::route::Topology;
use super::servers::Server;
use super::{HAS_REPORTS, Operation, RedisProtocol, ReplyTo};
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::ids::ServerId;
use crate::base::url::{self, RedisUrl};
use crate::protocol::redis::call::DIAGNOSE;
use crate::protocol::redis::command::Command;
use crate::protocol::redis::connection::Times;
use crate::protocol::redis::protocol::{PushMode, add_keys};
use crate::protocol::redis::redis_cli;
use crate::protocol::redis::resp::Reply;
use crate::protocol::redis::watermark::WatermarkScope;
use crate::protocol::{Address, RequestId, Response, unparsable_reply};

/// How many keys one `SCAN` examines. That takes the server up to about 1 ms.
const SCAN_COUNT: u64 = 1000;
/// How many locks one `EXISTS` checks. If any of them exists, each is checked separately.
const EXISTS_BATCH: usize = 100;
const TEST_WRITE: &str = include_str!("../lua/test_write.lua");
const NODE_TIMEOUT: &str = "cluster-node-timeout";

/// A `Names` or `Info` request in progress.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(super) struct Listing {
    /// The response as collected so far.
    found: Response,
    deadline: Moment,
    outstanding: usize,
    /// How many locks one `EXISTS` may check.
    batch_size: usize,
}

/// The step of a listing that a command belongs to.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(super) enum Step {
    Connect,
    Scan,
    Exists(Vec<String>),
    Info,
    /// This step and the next ones carry the server's report as collected so far.
    NodeTimeout(String),
    Config(String),
    Write(String),
    Diagnose(String),
}

impl RedisProtocol {
    /// Starts a listing; `found` is its empty response.
    pub(super) fn list(&mut self, id: RequestId, found: Response, times: Times) {
        let listing =
            Listing { found, deadline: times.deadline, outstanding: 1, batch_size: EXISTS_BATCH };
        if let Some(cluster) = self.topology.cluster_mut() {
            cluster.prepare_listing(times.sent);
        }
        self.listings.insert(id, listing);
        self.begin(Some(ReplyTo::Listing(id, Step::Connect)), Operation::Connect, times);
    }

    pub(super) fn handle_listing_reply(
        &mut self,
        id: RequestId,
        server: ServerId,
        step: Step,
        reply: Result<Reply>,
        now: Moment,
    ) {
        let reply = match step {
            Step::Connect => reply,
            _ => reply.map_err(|error| self.servers.explain_listing_error(server, error)),
        };
        let next = self.next_steps(id, server, step, reply);
        let Some(listing) = self.listings.get_mut(&id) else { return };
        let times = Times { sent: now, deadline: listing.deadline };
        let count = next.as_ref().map_or(0, Vec::len);
        listing.outstanding = listing.outstanding + count - 1;
        if listing.outstanding == 0 || next.is_err() {
            let found = self.listings.remove(&id).map_or(Response::Done, |listing| listing.found);
            return self.respond(id, next.map(|_| found));
        }
        for (server, step, command) in next.unwrap_or_default() {
            self.begin(
                Some(ReplyTo::Listing(id, step)),
                Operation::Command { server, command },
                times,
            );
        }
    }

    /// Handles a reply, and returns the next commands, each with its server.
    fn next_steps(
        &mut self,
        id: RequestId,
        server: ServerId,
        step: Step,
        reply: Result<Reply>,
    ) -> Result<Vec<(ServerId, Step, Command)>> {
        let needs_single_locks = self.needs_single_locks();
        let may_evict = self.servers.commands(server).is_some_and(|(it, _)| it.may_evict);
        let exists = |server, locks: &[String]| exists(server, locks, may_evict);
        let Some(listing) = self.listings.get_mut(&id) else { return Err(Error::closed()) };
        let mut next = Vec::new();
        match (step, &mut listing.found) {
            (Step::Connect, found) => {
                reply?;
                listing.batch_size = if needs_single_locks { 1 } else { EXISTS_BATCH };
                for server in self
                    .topology
                    .cluster()
                    .map_or(vec![ServerId::ONLY], |map| map.servers().collect())
                {
                    next.push(match found {
                        Response::Names(_) => (server, Step::Scan, scan(b"0")),
                        _ => (server, Step::Info, Command::new("INFO")),
                    });
                }
                if next.is_empty() && matches!(found, Response::Names(_)) {
                    return Err(Error::unavailable("no server of the cluster has a slot"));
                }
            }
            (Step::Scan, Response::Names(names)) => {
                let reply = reply.map_err(explain_scan_error)?;
                let Some([Reply::Text(cursor), Reply::List(keys)]) = reply.list() else {
                    return Err(unparsable_reply("SCAN"));
                };
                let mut known = Vec::new();
                for key in keys.iter().filter_map(Reply::text) {
                    match key.strip_suffix('q') {
                        // A queue exists only while it has waiters.
                        Some(rest) => names.extend(lock_name_of_key(&[rest, "f"].concat())),
                        None => known.extend(lock_name_of_key(key)),
                    }
                }
                known.retain(|name| name.starts_with(&*self.servers.config.prefix));
                next.extend(known.chunks(listing.batch_size).map(|locks| exists(server, locks)));
                next.extend((cursor != b"0").then(|| (server, Step::Scan, scan(cursor))));
            }
            (Step::Exists(locks), Response::Names(names)) => match reply {
                Ok(Reply::Int(0)) => {}
                Err(error)
                    if error.kind() == ErrorKind::Unavailable && error.elsewhere().is_none() =>
                {
                    return Err(error);
                }
                // Even if the check was refused, list the lock: inspecting it gives a clearer
                // error.
                _ if locks.len() == 1 => names.extend(locks),
                reply => {
                    listing.batch_size = if reply.is_err() { 1 } else { listing.batch_size };
                    next.extend(locks.chunks(1).map(|lock| exists(server, lock)));
                }
            },
            (step, Response::Info(_)) if HAS_REPORTS => {
                next.extend(self.next_step_of_report(id, server, step, reply)?);
            }
            _ => return Err(unparsable_reply("a listing")),
        }
        Ok(next)
    }

    /// Adds a reply to a server's report, and returns the next command unless that is complete.
    fn next_step_of_report(
        &mut self,
        id: RequestId,
        server: ServerId,
        step: Step,
        reply: Result<Reply>,
    ) -> Result<Option<(ServerId, Step, Command)>> {
        match (step, self.listings.get_mut(&id).map(|listing| &mut listing.found)) {
            (Step::Info, _) => step_after_info(&self.topology, server, reply).map(Some),
            (Step::NodeTimeout(info), _) => {
                let ms = reply.as_ref().ok().and_then(|reply| reply.list()?.get(1)?.text());
                Ok(Some(check_config(server, info + &setting_line(NODE_TIMEOUT, ms))))
            }
            (Step::Config(info), _) => {
                let entry = self.servers.all.get(&server);
                let tag = entry.and_then(|it| it.pause.memo_tag.as_deref()).unwrap_or("0");
                let mut eval = Command::new("EVAL");
                eval.arg(TEST_WRITE).arg("1");
                eval.joined_arg(&[&self.servers.config.prefix, "fl:c:{", tag, "}doctor"]);
                Ok(Some((server, Step::Write(info + &self.advice(server, &reply)), eval)))
            }
            (Step::Write(report), _) => {
                let code = reply.as_ref().ok().and_then(Reply::text).unwrap_or_default();
                let mut eval = Command::new("EVAL");
                let key = format!("{}{{fencelock-doctor}}", self.servers.config.prefix);
                eval.arg(DIAGNOSE).arg("1").arg(key);
                Ok(Some((
                    server,
                    Step::Diagnose(format!("{report}refused_write:{code}\r\n")),
                    eval,
                )))
            }
            (Step::Diagnose(report), Some(Response::Info(reports))) => {
                // In a cluster, only the node that has the key reports the refused commands.
                let refused = reply.as_ref().ok().and_then(Reply::list).unwrap_or_default();
                let refused: Vec<_> = refused.iter().filter_map(Reply::text).collect();
                let name = display_url(&self.servers, &self.topology, server);
                reports.push((name, format!("{report}refused_commands:{}\r\n", refused.join(" "))));
                Ok(None)
            }
            _ => Err(unparsable_reply("a listing")),
        }
    }

    /// What `doctor` has to know besides `INFO`, in the same form: how to reach the server, and
    /// whether we may change its configuration. Some hosted servers give `CONFIG` an empty reply.
    fn advice(&self, server: ServerId, config: &Result<Reply>) -> String {
        let may = config.as_ref().is_ok_and(|reply| reply.list().is_none_or(|all| !all.is_empty()));
        let may = if may { "yes" } else { "no" };
        let server = self.servers.all.get(&server);
        let host = server.and_then(|server| match &server.address {
            Address::Host(host) => Some(host),
            Address::Socket(_) => None,
        });
        let command = redis_cli::command(&self.servers.config.url, host);
        let push = server.is_some_and(|server| server.mode != PushMode::None);
        let keeps_names = server.is_some_and(|Server { commands, .. }| {
            commands.watermark == WatermarkScope::None && commands.retention_ms.is_none()
        });
        format!(
            "\r\n# Advice\r\nredis_cli:{command}\r\nmay_configure:{may}\r\npush:{push}\r\n\
             keeps_names:{keeps_names}\r\n"
        )
    }
}

/// Begins a server's report with its reply to `INFO`, and returns the next command.
fn step_after_info(
    topology: &Topology,
    server: ServerId,
    reply: Result<Reply>,
) -> Result<(ServerId, Step, Command)> {
    let mut report = match reply {
        Ok(reply) => reply.text().unwrap_or_default().to_owned(),
        // The rest of the report doesn't come from `INFO`, which the manual's ACL user lacks.
        Err(error) if error.kind() != ErrorKind::Unavailable => format!("info_error:{error}"),
        Err(error) => return Err(error),
    };
    match topology {
        Topology::Cluster(_) => {
            return Ok((server, Step::NodeTimeout(report), config_get(NODE_TIMEOUT)));
        }
        Topology::Sentinels(sentinels) => {
            let ms = sentinels.down_after_ms().map(|ms| ms.to_string());
            report += &setting_line("down-after-milliseconds", ms.as_deref());
        }
        Topology::One | Topology::Unknown { .. } => {}
    }
    Ok(check_config(server, report))
}

/// A setting as a line of a report. Its value is empty if the server hides it.
fn setting_line(name: &str, value: Option<&str>) -> String {
    format!("\r\n{name}:{}", value.unwrap_or_default())
}

/// The step that finds out whether the user may call `CONFIG`.
fn check_config(server: ServerId, report: String) -> (ServerId, Step, Command) {
    (server, Step::Config(report), config_get("maxmemory-policy"))
}

fn config_get(name: &str) -> Command {
    let mut config = Command::new("CONFIG");
    config.arg("GET").arg(name);
    config
}

/// The URL of a server, without a password.
fn display_url(servers: &super::Servers, topology: &Topology, server: ServerId) -> String {
    let config = &servers.config;
    match (topology.cluster(), servers.all.get(&server).map(|server| &server.address)) {
        (Some(_), Some(Address::Host(host))) => {
            let address = url::Address::Tcp { hosts: vec![host.clone()], tls: config.has_tls() };
            RedisUrl { address, ..config.url.clone() }.to_string()
        }
        _ => config.url.to_string(),
    }
}

/// Names `SCAN` in its error, as a proxy may refuse it in any words, or just hang up.
fn explain_scan_error(error: Error) -> Error {
    let what = format!("the listing's SCAN failed: {}", error.what());
    match error.kind() {
        ErrorKind::Backend => error.with_message(what).advise(
            "allow SCAN on the server; behind a proxy that lacks it, connect to each server",
        ),
        ErrorKind::Unavailable => error.with_message(what),
        _ => error,
    }
}

fn scan(cursor: &[u8]) -> Command {
    let mut scan = Command::new("SCAN");
    scan.arg(cursor).arg("MATCH").arg("*:fl*:[fq]").arg("COUNT").number(SCAN_COUNT);
    scan
}

/// Asks whether any of these locks is held. An evicted lock still has its side key `h` (`guard.lua`).
fn exists(server: ServerId, locks: &[String], may_evict: bool) -> (ServerId, Step, Command) {
    let mut exists = Command::new("EXISTS");
    for lock in locks {
        add_keys(&mut exists, lock, if may_evict { "h" } else { "" });
    }
    (server, Step::Exists(locks.to_vec()), exists)
}

/// Returns the name of the lock that a fence key belongs to.
fn lock_name_of_key(key: &str) -> Option<String> {
    if let Some(tagged) = key.strip_suffix(":flt:f") {
        return Some(tagged.to_owned());
    }
    let (tag, behind) = key.strip_suffix(":fl:f")?.strip_prefix('{')?.split_once('}')?;
    // A name whose braces form no hash tag follows a numeric tag (`tag_in_slot_of`).
    Some(if behind.is_empty() { tag } else { behind }.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_is_known_by_the_key_of_its_fence() {
        let locks = ["{a}:fl:f", "{a}b:flt:f", "{a}:fl:q", "a:fl:f"].map(lock_name_of_key);
        assert_eq!(locks, [Some("a".to_owned()), Some("{a}b".to_owned()), None, None]);
        let locks = ["{7}job:{}:fl:f", "{a{b}:fl:f"].map(lock_name_of_key);
        assert_eq!(locks, [Some("job:{}".to_owned()), Some("a{b".to_owned())]);
    }
}
