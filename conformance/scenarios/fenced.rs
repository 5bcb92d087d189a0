//! Writes that only the holder can make, to Redis and to files.

use std::fs;

use fencelock::ErrorKind;
use fencelock_conformance::backend::Backend;
use fencelock_conformance::lease::Lease;
use fencelock_conformance::line::{DriverError, Fields};
use fencelock_conformance::party::Party;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::{Stage, eventually};
use fencelock_testserver::{TestServer, create_dir};

use crate::bad_input::assert_error;

pub(crate) const ALL: &[Scenario] = &[
    Scenario::solo("fenced_commands_need_the_lease", need_the_lease).on(Backend::Redis),
    Scenario::solo("fenced_commands_need_the_lease_behind_sentinels", need_the_lease)
        .on(Backend::Sentinel),
    Scenario::solo("fenced_commands_need_the_lease_in_a_cluster", need_the_lease)
        .on(Backend::Cluster),
    Scenario::solo("fenced_commands_know_each_slot", fenced_commands_know_each_slot)
        .on(Backend::Redis),
    Scenario::solo("fenced_commands_have_limits", fenced_commands_have_limits).on(Backend::Redis),
    Scenario::solo("a_mark_refuses_older_fences", a_mark_refuses_older_fences).also_in_memory(),
    Scenario::solo("a_late_holder_cannot_replace_a_file", a_late_holder_cannot_replace_a_file),
];

/// A driver's Redis client for the program's own data.
struct Data<'a> {
    party: &'a Party,
    url: String,
}

impl Data<'_> {
    /// Runs the commands under `holder`, and returns their replies.
    fn run(&self, holder: &Fields, commands: &str) -> Result<String, DriverError> {
        let fields = holder.clone().with("url", &self.url).with("commands", commands);
        let response = self.party.driver().call("fenced", &fields)?;
        Ok(response.get("replies").unwrap_or_default().to_owned())
    }
}

/// Names a holder without its lease, so that only the server can refuse it.
fn by_fence(name: &str, lease: &Lease) -> Fields {
    Fields::default().with("name", name).with("fence", lease.fence)
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T, DriverError>) {
    let error = result.unwrap_err();
    assert_error(&error, ErrorKind::Lost);
    assert_eq!(error.loss(), Some("refused"));
}

fn need_the_lease(stage: &Stage) {
    let party = stage.party(0);
    let name = stage.group().map_or_else(|| "x".to_owned(), |group| group.key("x"));
    let url = stage.group().map_or_else(|| stage.server.url(), |group| group.url_of_owner(&name));
    let (data, total) = (Data { party: &party, url }, format!("{{{name}}}:total"));
    let (get, add) = (format!("GET,{total}"), format!("INCRBY,{total},5"));
    let acquire = || party.acquire("x").lease();

    let first = acquire();
    assert_eq!(data.run(&first.fields(), &format!("{get};{add};{get}")).unwrap(), "nil,5,5");
    assert_eq!(data.run(&by_fence(&name, &first), &add).unwrap(), "10");
    first.release().unwrap();
    assert_refused(data.run(&by_fence(&name, &first), &add));

    // The server loses the grant, as in a fail-over, and its holder does not know.
    let second = acquire();
    assert_refused(data.run(&by_fence(&name, &first), &add));
    stage.history.allow_overlap("x");
    stage.delete("x");
    assert_refused(data.run(&second.fields(), &add));
    assert_eq!(second.lost().reason, "refused", "a refusal makes the client ask the server");

    let third = acquire();
    party.force_release("x").unwrap();
    third.lost();
    assert_refused(data.run(&by_fence(&name, &third), &add));
    stage.plant_holder("x", "another-library");
    assert_refused(data.run(&by_fence(&name, &third), &add));
    stage.delete("x");

    let fourth = acquire();
    stage.expire_in("x", 1);
    eventually("the lease expires", || stage.holder_token("x").is_none().then_some(()));
    assert_refused(data.run(&fourth.fields(), &add));
    fourth.lost();
    let last = acquire();
    assert_eq!(data.run(&last.fields(), &get).unwrap(), "10", "no refused command has run");
    last.release().unwrap();
}

fn fenced_commands_know_each_slot(stage: &Stage) {
    let party = stage.party(0);
    let data = Data { party: &party, url: stage.server.url() };
    let slot = || party.acquire("x").slots(3);
    let living = slot().lease();
    assert_eq!(data.run(&living.fields(), "INCR,n").unwrap(), "1");
    let (released, expired) = (slot().lease(), slot().ttl(300).unrenewed().lease());
    assert_eq!(data.run(&released.fields(), "INCR,n").unwrap(), "2");
    released.release().unwrap();
    assert_refused(data.run(&by_fence("x", &released), "INCR,n"));
    let refusal = || data.run(&by_fence("x", &expired), "GET,n").err();
    assert_refused(Err::<(), _>(eventually("the slot expires", refusal)));
    assert_eq!(data.run(&living.fields(), "INCR,n").unwrap(), "3");
    living.release().unwrap();
}

fn fenced_commands_have_limits(stage: &Stage) {
    let party = stage.party(0);
    let data = Data { party: &party, url: stage.server.url() };
    let lease = party.acquire("x").lease();
    let holder = lease.fields();

    let error = data.run(&holder, "INCR,n;LPUSH,n,a;INCR,n").unwrap_err();
    assert_error(&error, ErrorKind::Backend);
    assert!(error.message().contains("command 2") && error.message().contains("WRONGTYPE"));
    for refused in ["BLPOP,list,0".to_owned(), format!("RPUSH,list{}", ",a".repeat(6999))] {
        let error = data.run(&holder, &format!("INCR,n;{refused}")).unwrap_err();
        assert_error(&error, ErrorKind::InvalidArgument);
    }
    stage.redis::<()>(&["SCRIPT", "FLUSH"]);
    let longest = format!("GET,n;RPUSH,list{}", ",a".repeat(6998));
    assert_eq!(data.run(&holder, &longest).unwrap(), "2,6998");
    data.run(&holder, "INCRBY,big,9007199254740993").unwrap();
    assert_eq!(data.run(&holder, "GET,big").unwrap(), "9007199254740993");

    let elsewhere = format!("redis://127.0.0.1:{}/1", stage.server.port());
    assert_refused(Data { party: &party, url: elsewhere }.run(&holder, "INCR,n"));
    lease.renew().unwrap();
    lease.release().unwrap();

    let lingering = party.acquire("y").linger(10).lease();
    assert_error(&data.run(&lingering.fields(), "INCR,n").unwrap_err(), ErrorKind::Unsupported);
    assert_eq!(data.run(&lingering.fields().with("mark", "m"), "INCR,n").unwrap(), "3");
    lingering.release().unwrap();
}

fn a_mark_refuses_older_fences(stage: &Stage) {
    let (party, server) = (stage.party(0), TestServer::start());
    let data = Data { party: &party, url: server.url() };
    let first = party.acquire("x").lease();
    if stage.backend != Backend::Redis && stage.group().is_none() {
        assert_error(&data.run(&first.fields(), "INCR,n").unwrap_err(), ErrorKind::Unsupported);
    }
    assert_eq!(data.run(&first.fields().with("mark", "m"), "INCR,n").unwrap(), "1");
    first.release().unwrap();

    let (second, late) = (party.acquire("x").lease(), by_fence("x", &first).with("mark", "m"));
    let holder = second.fields().with("mark", "m");
    assert_eq!(data.run(&holder, "GET,n").unwrap(), "1");
    assert_refused(data.run(&late, "INCR,n"));
    assert_eq!(data.run(&holder, "INCR,n").unwrap(), "2");
    second.release().unwrap();
}

fn a_late_holder_cannot_replace_a_file(stage: &Stage) {
    let (party, folder) = (stage.party(0), create_dir());
    let (driver, path) = (party.driver(), folder.join("report"));
    let file = |id: &str| Fields::default().with("file", id);
    let open = |id: &str, holder: Fields| {
        driver.call("open_file", &holder.with("file", id).with("path", path.display()))
    };
    let replace =
        |id: &str, text: &str| driver.call("replace_file", &file(id).with("content", text));

    let first = party.acquire("x").lease();
    if !stage.has_files(0) {
        assert_error(&open("first", first.fields()).unwrap_err(), ErrorKind::Unsupported);
        first.release().unwrap();
        return fs::remove_dir_all(folder).unwrap();
    }
    open("first", first.fields()).unwrap();
    assert_eq!(driver.call_ok("read_file", &file("first")).get("missing"), Some("1"));
    replace("first", "one ü\n").unwrap();
    first.release().unwrap();

    let second = party.acquire("x").lease();
    open("second", second.fields()).unwrap();
    assert_refused(replace("first", "late"));
    assert_refused(driver.call("read_file", &file("first")));
    assert_refused(open("again", Fields::default().with("fence", first.fence)));
    assert_eq!(driver.call_ok("read_file", &file("second")).get("content"), Some("one ü\n"));
    replace("second", "two").unwrap();
    assert_eq!(fs::read_to_string(&path).unwrap(), "two");
    assert_eq!(fs::read_dir(folder.join("report.fence")).unwrap().count(), 1);
    second.release().unwrap();
    fs::remove_dir_all(folder).unwrap();
}
