//! Several locks that are held as one: the set's losses, the end of its scope, and fenced writes.

use fencelock::ErrorKind;
use fencelock_conformance::backend::Backend;
use fencelock_conformance::line::DriverError;
use fencelock_conformance::proxy::Proxy;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::Stage;

use crate::bad_input::assert_error;
use crate::recipes::await_taken;
use crate::time::forced_ttl;

pub(crate) const ALL: &[Scenario] = &[
    Scenario::solo("a_set_behaves_as_one_lease", a_set_behaves_as_one_lease).quick(),
    Scenario::solo("a_set_is_released_by_one_request", a_set_is_released_by_one_request)
        .on(Backend::Redis),
    Scenario::solo("a_set_fences_a_write", a_set_fences_a_write).on(Backend::Redis),
];

/// Not in the order of their names, in which a client takes and releases them.
const ITEMS: [&str; 3] = ["item-3", "item-1", "item-2"];

#[track_caller]
fn assert_lost(result: Result<(), DriverError>, lock: &str) -> DriverError {
    let error = result.unwrap_err();
    assert_error(&error, ErrorKind::Lost);
    assert_eq!(error.fields.get("lock"), Some(lock), "{error:?}");
    error
}

fn is_bodys_own(error: &DriverError) -> bool {
    error.kind == "usage" && error.message() == "failed"
}

fn a_set_behaves_as_one_lease(stage: &Stage) {
    for case in [
        the_body_releases_some_or_all,
        the_scope_outlasts_its_losses,
        the_bodys_error_is_kept,
        a_failed_release_stops_no_other,
    ] {
        case(stage);
        for item in ITEMS {
            stage.await_free(item);
        }
    }
}

fn the_body_releases_some_or_all(stage: &Stage) {
    let party = stage.party(0);
    let scope = party.set_scope(&ITEMS);
    scope.release_member(0).unwrap();
    stage.await_free(ITEMS[0]);
    scope.check().unwrap();
    scope.finish().outcome().unwrap();

    let scope = party.set_scope(&ITEMS);
    scope.release().unwrap();
    for item in ITEMS {
        stage.await_free(item);
    }
    if stage.has_capability(0, "release_twice") {
        assert_error(&scope.check().unwrap_err(), ErrorKind::NotHeld);
    }
    scope.finish().outcome().unwrap();
}

fn the_scope_outlasts_its_losses(stage: &Stage) {
    let party = stage.party(0);
    let scope = party.set_scope_with_ttl(&ITEMS, forced_ttl(stage));
    for (index, lost) in ITEMS.into_iter().enumerate().skip(1) {
        party.force_release(lost).unwrap();
        if index == 1 || stage.has_capability(0, "each_loss") {
            scope.lost(lost);
        }
        assert_lost(scope.check(), ITEMS[1]);
        // A release that the notice had caused would precede this request.
        assert_eq!(party.inspect(ITEMS[0]).get("holders"), Some("1"));
        assert!(scope.is_member_held(0) && !scope.is_member_held(1));
    }
    assert_error(&scope.release_member(1).unwrap_err(), ErrorKind::Lost);
    assert_lost(scope.check(), ITEMS[1]);
    let error = assert_lost(scope.finish().outcome(), ITEMS[1]);
    assert_eq!(error.fields.get("cause"), Some("0"), "the body has thrown nothing");
}

fn the_bodys_error_is_kept(stage: &Stage) {
    let party = stage.party(0);
    let error = party.set_scope(&ITEMS).fail().outcome().unwrap_err();
    assert!(is_bodys_own(&error), "{error:?}");

    let scope = party.set_scope_with_ttl(&ITEMS, forced_ttl(stage));
    party.force_release(ITEMS[2]).unwrap();
    scope.lost(ITEMS[2]);
    // Each language chooses between the two errors as it does for a single lease.
    let error = scope.fail().outcome().unwrap_err();
    if !is_bodys_own(&error) {
        assert_eq!(assert_lost(Err(error), ITEMS[2]).fields.get("cause"), Some("1"));
    }
}

fn a_failed_release_stops_no_other(stage: &Stage) {
    let party = stage.party(0);
    let scope = party.set_scope(&ITEMS);
    stage.delete(ITEMS[2]);
    let error = assert_lost(scope.finish().outcome(), ITEMS[2]);
    assert_eq!(error.fields.get("cause"), Some("0"), "the body has thrown nothing");
}

/// The set has more locks than a new client's window lets pass as single requests.
fn a_set_is_released_by_one_request(stage: &Stage) {
    const SIZE: usize = 300;
    let proxy = Proxy::start(stage.server.port());
    let party = stage.party_at(0, &proxy.url());
    party.acquire("{set}warm").start_set_section(2)().unwrap();
    await_taken(stage, "{set}warm", 2, 0);
    let names: Vec<_> = (0..SIZE).map(|number| format!("{{set}}x{number}")).collect();
    let scope = party.set_scope(&names);

    let before = stage.script_calls();
    let reply = proxy.hold_replies("{set}x");
    scope.finish();
    await_taken(stage, "{set}x", SIZE, 0);
    reply.forward();
    scope.outcome().unwrap();
    // The login of a further connection calls scripts, too.
    let calls = stage.script_calls() - before;
    assert!(calls < 10, "{calls} calls of scripts");
}

fn a_set_fences_a_write(stage: &Stage) {
    let (holder, other) = (stage.party(0), stage.party(0));
    let scope = holder.set_scope(&ITEMS);
    let write = scope.fields().with("url", stage.server.url()).with("commands", "INCR,n;GET,none");
    assert_eq!(holder.driver().call_ok("fenced", &write).get("replies"), Some("1,nil"));
    let marked = holder.driver().call("fenced", &write.clone().with("mark", "mark"));
    assert_error(&marked.unwrap_err(), ErrorKind::Unsupported);

    // The holder is frozen and loses only its second lock, without a notice.
    stage.freeze(&holder);
    stage.delete(ITEMS[1]);
    let next = other.acquire(ITEMS[1]).lease();
    let late = holder.driver().send("fenced", &write);
    holder.driver().resume();
    let error = holder.driver().response(late).unwrap_err();
    assert_error(&error, ErrorKind::Lost);
    assert_eq!(error.loss(), Some("refused"));
    assert!(error.message().contains(ITEMS[1]), "{error:?}");
    assert_eq!(stage.redis::<u64>(&["GET", "n"]), 1);

    assert_eq!(scope.lost(ITEMS[1]), "refused", "a refusal makes the client ask the server");
    assert!(scope.is_member_held(0) && scope.is_member_held(2));
    assert_lost(scope.finish().outcome(), ITEMS[1]);
    next.release().unwrap();
}
