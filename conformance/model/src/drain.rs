//! Runs a path to quiescence without further faults, and checks that nothing is left behind.

use std::time::Duration;

use fencelock::model::Moment;

use crate::context::{Rule, RunContext, Seen, Violation};
use crate::event::{CallerId, Event};
use crate::setting::Fault;
use crate::user::Phase;
use crate::world::World;

/// More steps than any path needs to reach quiescence. Behind a dead waiter without messages, each
/// waiter may poll ten times a second for a minute, if the server's clock was set back.
const STEPS: usize = 5000;
/// An upper bound on the queue's lifetime: 120 s after the last join or poll, plus half a minute for
/// each time that the server's clock has been set back since.
const QUEUE_LIFE: Duration = Duration::from_secs(600);

/// Runs a state to quiescence, and appends the events to `path`.
pub(crate) fn drain(
    mut world: World,
    ctx: &mut RunContext,
    path: &mut Vec<Event>,
) -> Result<(), Violation> {
    world.budget = 0;
    let mut steps = 0;
    while let Some(event) = next(&world) {
        path.push(event);
        world.apply(event, ctx)?;
        steps += 1;
        if steps > STEPS {
            return Err(violation("the system never becomes quiescent"));
        }
    }
    if !world.clients.iter().all(|client| !client.is_alive() || client.is_quiet()) {
        return Err(violation("no event is left, but a caller still waits"));
    }
    if world.clients.iter().any(|client| client.is_alive() && client.has_leases()) {
        return Err(violation("a client still tracks a lease that no caller holds"));
    }
    // Whatever dead clients left behind, and whatever was left to expire, must have a TTL.
    let moment = Moment::from_nanos(world.now.nanos()) + QUEUE_LIFE;
    world.now = moment;
    world.server.set_clock(moment);
    let left = [crate::server::L, crate::server::Q, crate::server::W];
    for key in left {
        if world.server.keyspace().entry(key).is_some() {
            let key = String::from_utf8_lossy(key).into_owned();
            return Err(violation(format!("the key {key} is left behind")));
        }
    }
    ctx.observe(Seen::Drained);
    Ok(())
}

fn violation(what: impl Into<String>) -> Violation {
    Violation { rule: Rule::NothingLeftBehind, what: what.into() }
}

/// The next event if there are no faults and every holder releases; `None` at quiescence.
fn next(world: &World) -> Option<Event> {
    for (c, client) in world.clients.iter().enumerate() {
        if client.is_alive() && client.is_stalled() {
            return Some(Event::Resume(c));
        }
    }
    if world.server.keyspace().is_out_of_memory() {
        return Some(Event::Memory);
    }
    if world.is_moving {
        return Some(Event::Moved);
    }
    for (&conn, wire) in &world.wires {
        if wire.server_open && world.has_request(wire) {
            return Some(Event::Execute(conn));
        }
        if wire.client_open && !wire.replies.is_empty() {
            return Some(Event::Receive(conn));
        }
        if !wire.client_open {
            return Some(Event::Notice(conn));
        }
    }
    if world.ledger.foreign.is_some() {
        return Some(Event::ForeignRelease);
    }
    for (client, of) in world.clients.iter().enumerate().filter(|(_, of)| of.is_alive()) {
        for (caller, user) in (0_u8..).zip(of.caller_views()) {
            match user.phase {
                Phase::Granted => return Some(Event::Accept(CallerId { client, caller })),
                Phase::Holds | Phase::Shares | Phase::Keeps => {
                    return Some(Event::Release(CallerId { client, caller }));
                }
                _ => {}
            }
        }
    }
    if world.needs_operator() {
        return Some(Event::World(Fault::Delete));
    }
    let quiet = world.clients.iter().all(|client| !client.is_alive() || client.is_quiet());
    (!quiet && world.next_moment().is_some()).then_some(Event::Advance)
}
