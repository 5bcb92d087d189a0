//! Tests the first claim on a name, which also creates the lock's node.

use super::*;

/// Starts an attempt on a lock that has no node.
fn attempt_new_lock(may_queue: bool) -> (Simulation, Arc<Claim>) {
    let mut simulation = Simulation::connected();
    simulation.has_lock_node = false;
    let claim = Arc::new(Claim::new("x".into(), Token::generate().unwrap(), 10_000, "".into()));
    simulation.submit(Request::Attempt { claim: claim.clone(), queue: may_queue });
    simulation.flush();
    (simulation, claim)
}

/// Responds to the requests that the client has sent so far.
fn serve_round_trip(simulation: &mut Simulation) {
    let bytes: Vec<u8> = std::iter::from_fn(|| simulation.next_response()).flatten().collect();
    simulation.client.handle(Input::Received(simulation.connection, &bytes), simulation.now);
    simulation.flush();
}

#[test]
fn a_new_lock_is_granted_after_two_round_trips() {
    for may_queue in [true, false] {
        let (mut simulation, _) = attempt_new_lock(may_queue);
        serve_round_trip(&mut simulation);
        serve_round_trip(&mut simulation);
        let Response::Attempt(Answer::Granted { grant, .. }) = simulation.response() else {
            panic!("not granted")
        };
        assert_eq!(grant.fence, simulation.offset.parse::<u64>().unwrap() + 70);
    }
}

#[test]
fn a_claim_joins_a_lock_that_another_client_has_just_created() {
    let (mut simulation, _) = attempt_new_lock(true);
    serve_round_trip(&mut simulation);
    simulation.has_lock_node = true;
    simulation.queue.push("_c_other-lock-0000000000".to_owned());
    simulation.serve();
    assert!(matches!(simulation.response(), Response::Attempt(Answer::Queued { .. })));
    assert_eq!(simulation.queue.len(), 2);
}

/// A server deletes an empty container only if it has had a child.
#[test]
fn a_cancelled_attempt_leaves_no_lock_node_that_has_had_no_child() {
    for served in 0..5 {
        for is_broken in [false, true] {
            let (mut simulation, claim) = attempt_new_lock(true);
            for _ in 0..served {
                let bytes = simulation.next_response().unwrap();
                let input = Input::Received(simulation.connection, &bytes);
                simulation.client.handle(input, simulation.now);
                simulation.flush();
            }
            if is_broken {
                simulation.break_connection();
            }
            simulation.client.cancel(simulation.last_request, simulation.now);
            simulation.submit(Request::Withdraw { claim });
            simulation.serve();
            assert_eq!(simulation.queue, [""; 0]);
            assert_eq!(simulation.deletions, usize::from(simulation.has_lock_node), "{served}");
        }
    }
}
