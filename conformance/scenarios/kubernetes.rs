//! What only Kubernetes has, in every language.

use fencelock::ErrorKind;
use fencelock_conformance::backend::Backend;
use fencelock_conformance::driver::Driver;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::Stage;

use crate::bad_input::assert_error;

pub(crate) const ALL: &[Scenario] = &[
    Scenario::solo("missing_features_are_refused_by_name", missing_features_are_refused_by_name)
        .on(Backend::Kubernetes),
    Scenario::pair("a_pod_needs_no_address", a_pod_needs_no_address).on(Backend::Kubernetes),
];

fn missing_features_are_refused_by_name(stage: &Stage) {
    let party = stage.party(0);
    for (name, acquire) in [
        ("shared", party.acquire("x").shared()),
        ("slots", party.acquire("x").slots(2)),
        ("linger", party.acquire("x").linger(20)),
    ] {
        let error = acquire.expect_error();
        assert_error(&error, ErrorKind::Unsupported);
        assert!(error.message().contains(name), "{error:?}");
    }
    stage.assert_untouched();
}

/// Starts the first role with the variables of a pod, which name the scenario's own server.
fn driver_in_pod(stage: &Stage, port: u16) -> std::sync::Arc<Driver> {
    let mut pod = std::process::Command::new("env");
    pod.arg("KUBERNETES_SERVICE_HOST=127.0.0.1").arg(format!("KUBERNETES_SERVICE_PORT={port}"));
    stage.driver_under(pod, 0)
}

fn a_pod_needs_no_address(stage: &Stage) {
    let namespace = &stage.kubernetes().unwrap().namespace;
    let url = format!("kubernetes:?service_account={}", namespace.service_account().display());
    let pod = stage.connect_driver(driver_in_pod(stage, namespace.cluster.port()), &url);
    let lease = pod.acquire("x").lease();
    assert!(stage.party(1).acquire("x").attempt().is_none());
    lease.release().unwrap();
    stage.assert_nothing_left("x");
}
