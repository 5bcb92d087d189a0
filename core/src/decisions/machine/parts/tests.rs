//! Releases that share a request.

use crate::base::clock::Moment;
use crate::decisions::machine::test_fixture::sets::TTL;
use crate::decisions::machine::test_fixture::{CALL, START, Stage, with_ttl};
use crate::decisions::machine::{Action, SetEnd};
use crate::protocol::{self, Capabilities, ConnectionId, Input, Protocol, Request, RequestId};

/// A protocol that is sent nothing, and lets any releases share a request.
#[derive(Debug)]
struct Batching;

impl Protocol for Batching {
    fn capabilities(&self) -> Capabilities {
        unreachable!("the machine has its configuration")
    }

    fn submit(&mut self, _: RequestId, _: Request, _: Moment, _: Moment) {}

    fn cancel(&mut self, _: RequestId, _: Moment) {}

    fn handle(&mut self, _: Input<'_>, _: Moment) {}

    fn poll_event(&mut self, _: Moment) -> Option<protocol::Event> {
        None
    }

    fn poll_transmit(&mut self, _: &mut Vec<u8>) -> Option<ConnectionId> {
        None
    }

    fn poll_timeout(&self) -> Moment {
        Moment::NEVER
    }
}

#[test]
fn a_short_lease_does_not_shorten_the_timeout_of_a_release_that_it_shares() {
    let response_timeout = 10 * TTL;
    for ttls in [[TTL, 100 * TTL], [100 * TTL, TTL]] {
        let options = ttls.map(with_ttl);
        let mut stage = Stage::acquiring_each(&options, response_timeout);
        while stage.machine.events.is_empty() {
            stage.grant(2);
        }
        let set = stage.acquired_pair();
        stage.machine.release_set(set, CALL, (SetEnd::Release, None), START);
        let mut action = stage.machine.poll_action().unwrap();
        stage.machine.batch_requests(&mut action, &Batching);
        let Action::Request { request: Request::ReleaseAll { claims }, deadline, .. } = action
        else {
            panic!("no part, but {action:?}")
        };
        assert_eq!((claims.len(), deadline), (2, START + response_timeout));
    }
}
