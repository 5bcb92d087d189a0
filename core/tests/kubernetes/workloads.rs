//! The `CronJob` and the probes in `docs/stores/kubernetes.md`, under the real controllers.

use std::fs;

use serde_json::{Value, json};

use crate::kubelet::Kubelet;

const PAGE: &str = include_str!("../../../docs/stores/kubernetes.md");
const BATCH: &str = "apis/batch/v1";
const APPS: &str = "apis/apps/v1";

/// Returns the page's first manifest that contains this text.
fn manifest(text: &str) -> Value {
    let blocks = PAGE.split("```yaml\n").skip(1).map(|rest| rest.split("```").next().unwrap());
    blocks.flat_map(|block| block.split("---\n")).find(|one| one.contains(text)).unwrap().into()
}

fn kubelet() -> Kubelet {
    let kubelet = Kubelet::new();
    kubelet.request("POST", "api/v1", "serviceaccounts", &manifest("kind: ServiceAccount\n"));
    kubelet
}

/// Creates a Job from the page's `CronJob`, as its controller would at a tick.
fn create_job(kubelet: &Kubelet, name: &str) {
    let cron = kubelet.request("POST", BATCH, "cronjobs?dryRun=All", &manifest("kind: CronJob"));
    let job = json!({"metadata": {"name": name}, "spec": cron["spec"]["jobTemplate"]["spec"]});
    kubelet.request("POST", BATCH, "jobs", &job);
}

/// Runs the pods until a Job ends. Returns its last condition, and how many of its pods failed.
fn finish_job(kubelet: &mut Kubelet, name: &str) -> (&'static str, u64) {
    let end = |kubelet: &Kubelet| {
        let job = kubelet.request("GET", BATCH, &format!("jobs/{name}"), &Value::Null);
        let conditions = job["status"]["conditions"].as_array()?;
        let is_reached = |end: &&str| conditions.iter().any(|one| one["type"] == *end);
        let end = ["Complete", "Failed"].into_iter().find(is_reached)?;
        Some((end, job["status"]["failed"].as_u64().unwrap_or(0)))
    };
    kubelet.run_until("the Job has ended", |kubelet| end(kubelet).is_some());
    end(kubelet).unwrap()
}

#[test]
fn a_report_that_always_fails_is_retried_and_fails_its_job() {
    let mut kubelet = kubelet();
    kubelet.install("report.sh", "echo failed >>log; exit 1");
    create_job(&kubelet, "report");
    assert_eq!(finish_job(&mut kubelet, "report"), ("Failed", 4));
    assert_eq!(kubelet.read("log"), "failed\n".repeat(4));
}

#[test]
fn a_report_that_fails_once_completes_and_a_second_job_skips_it() {
    let mut kubelet = kubelet();
    let report = "[ -e log ] || { echo failed >log; exit 1; }; echo succeeded >>log";
    kubelet.install("report.sh", report);
    create_job(&kubelet, "first");
    assert_eq!(finish_job(&mut kubelet, "first"), ("Complete", 1));
    create_job(&kubelet, "second");
    assert_eq!(finish_job(&mut kubelet, "second"), ("Complete", 0));
    assert_eq!(kubelet.read("log"), "failed\nsucceeded\n");
}

#[test]
fn a_pod_that_waits_makes_the_report_if_the_holder_fails() {
    let mut kubelet = kubelet();
    let report = "if [ -e log ]; then echo succeeded >>log; exit; fi
        echo failing >log; until [ -e go ]; do sleep 0.05; done; exit 1";
    kubelet.install("report.sh", report);
    create_job(&kubelet, "holder");
    kubelet.run_until("the report runs", |kubelet| !kubelet.read("log").is_empty());
    create_job(&kubelet, "waiter");
    kubelet.run_until("a pod waits", |kubelet| kubelet.namespace.waiters("report").len() == 1);
    fs::write(kubelet.folder.join("go"), "").unwrap();
    assert_eq!(finish_job(&mut kubelet, "waiter"), ("Complete", 0));
    assert_eq!(finish_job(&mut kubelet, "holder"), ("Complete", 1));
    assert_eq!(kubelet.read("log"), "failing\nsucceeded\n");
}

/// Creates the page's Deployment with a probe, after `change` has edited its spec. The program's
/// health check passes only in the pod that leads, while the file `sick` does not exist.
fn deploy_importer(change: impl Fn(&mut Value)) -> Kubelet {
    let kubelet = kubelet();
    kubelet.install("importer", "echo $HOSTNAME >leader; exec sleep 600");
    kubelet.install("is-healthy", "[ ! -e sick ] && grep -qsx $HOSTNAME leader");
    let parsed = manifest("readinessProbe");
    let mut parsed = kubelet.request("POST", APPS, "deployments?dryRun=All", &parsed);
    change(&mut parsed["spec"]);
    let deployment = json!({"metadata": {"name": "importer"}, "spec": parsed["spec"]});
    kubelet.request("POST", APPS, "deployments", &deployment);
    kubelet
}

/// Runs the pods until all three are of the newest template, one leads, and `ready` of them are.
fn await_rollout(kubelet: &mut Kubelet, ready: u64) {
    kubelet.run_until(&format!("three new pods, of which {ready} are ready"), |kubelet| {
        let deployment = kubelet.request("GET", APPS, "deployments/importer", &Value::Null);
        let (status, leader) = (&deployment["status"], kubelet.read("leader"));
        status["observedGeneration"] == deployment["metadata"]["generation"]
            && (status["replicas"] == 3 && status["updatedReplicas"] == 3)
            && status["availableReplicas"] == ready
            && kubelet.pods().iter().any(|pod| pod["metadata"]["name"] == leader.trim())
    });
}

fn restart_importer(kubelet: &Kubelet) {
    let patch = json!({"spec": {"template": {"metadata": {"annotations": {"version": "2"}}}}});
    kubelet.request("PATCH", APPS, "deployments/importer", &patch);
}

#[test]
fn the_probe_lets_a_rolling_update_finish_and_checks_the_leader() {
    let mut kubelet = deploy_importer(|_| {});
    await_rollout(&mut kubelet, 3);
    restart_importer(&kubelet);
    await_rollout(&mut kubelet, 3);
    fs::write(kubelet.folder.join("sick"), "").unwrap();
    await_rollout(&mut kubelet, 2);
}

#[test]
fn if_only_the_leader_is_ready_an_update_that_may_stop_all_pods_finishes() {
    let mut kubelet = deploy_importer(|spec| {
        spec["strategy"] = json!({"rollingUpdate": {"maxUnavailable": "100%"}});
        spec["template"]["spec"]["containers"][0]["readinessProbe"] =
            json!({"exec": {"command": ["/opt/shop/is-healthy"]}});
    });
    await_rollout(&mut kubelet, 1);
    restart_importer(&kubelet);
    await_rollout(&mut kubelet, 1);
}
