//! Describes the servers for `fencelock doctor`, as lines of `name:value`. This writes no node.

use super::connection::{ConnectionState, Event, Ticket};
use super::ensemble::Ensemble;
use super::protocol::Request;
use crate::base::clock::Moment;
use crate::base::error::Result;
use crate::protocol::tasks::{self, join_all, timeout_at};

/// How much of the reply to `srvr` is read at most. The version is in its first line.
const MAX_LINE_BYTES: usize = 1_000;

/// Returns the name and the report of each server that the URL names.
pub(super) async fn reports(ensemble: &Ensemble, deadline: Moment) -> Vec<(String, String)> {
    // A silent server must not cost the reports of the others.
    let until = tasks::now() + deadline.since(tasks::now()) / 2;
    let describe = |server| async move {
        let mut report = String::new();
        let described = timeout_at(until, add_facts(ensemble, server, until, &mut report)).await;
        if let Err(error) = described.unwrap_or_else(|_| Err(ensemble.silent(server))) {
            report += &line("error", &error);
        }
        (ensemble.dial(server, 0, until).name, report)
    };
    join_all((0..ensemble.size()).map(describe)).await
}

async fn add_facts(
    ensemble: &Ensemble,
    server: usize,
    until: Moment,
    report: &mut String,
) -> Result<()> {
    if let Some(version) = read_version(ensemble, server, until).await? {
        *report += &line("zookeeper_version", &version);
    }
    *report += &line("max_session_ms", &read_longest_session(ensemble, server, until).await?);
    Ok(())
}

fn line(name: &str, value: &dyn std::fmt::Display) -> String {
    format!("{name}:{value}\n")
}

/// Sends `srvr`, the only four-letter command that a server allows by default. `None` if the server
/// refuses it.
async fn read_version(ensemble: &Ensemble, server: usize, until: Moment) -> Result<Option<String>> {
    let stream = tasks::connect(ensemble.dial(server, 0, until)).await?;
    stream.write(b"srvr");
    let mut reply = Vec::new();
    while !reply.contains(&b'\n') && reply.len() < MAX_LINE_BYTES {
        if stream.read(&mut reply).await.is_err() {
            break;
        }
    }
    // The line is "Zookeeper version: 3.9.4-HASH, built on DATE".
    let reply = String::from_utf8_lossy(&reply);
    let version = reply.strip_prefix("Zookeeper version: ");
    let version = version.and_then(|rest| rest.split(['-', ',', '\r', '\n']).next());
    Ok(version.map(str::to_owned))
}

/// Returns the server's `maxSessionTimeout` in ms, which it grants to a session that asks for more.
async fn read_longest_session(ensemble: &Ensemble, server: usize, until: Moment) -> Result<u64> {
    let stream = tasks::connect(ensemble.dial(server, 0, until)).await?;
    let mut connection = ConnectionState::open(&Ticket::default(), u64::MAX, 0, None);
    let mut longest_ms = None;
    loop {
        stream.write(&connection.take_output());
        match connection.next_event().map_err(|_| ensemble.garbled(server))? {
            Some(Event::Welcome { timeout_ms, .. }) => {
                longest_ms = Some(timeout_ms);
                connection.send(Request::Close, (), tasks::now());
            }
            Some(_) => break,
            None => {
                let mut bytes = Vec::new();
                if stream.read(&mut bytes).await.is_err() {
                    break;
                }
                connection.receive(&bytes);
            }
        }
    }
    longest_ms.ok_or_else(|| ensemble.closed_without_reply_error(server))
}
