//! Addresses, certificates, tokens and permissions.

use std::fs;
use std::process::Command;

use fencelock::blocking::Client;
use fencelock::{Credentials, ErrorKind};
use fencelock_testserver::{Authority, Interception, TestKubernetes, TestNamespace};
use serde_json::{Value, json};

use crate::{HANG_LIMIT, TTL, connect, eventually, lock, namespace, options};

/// Has the URL for a child process that stands for a pod.
const POD_URL: &str = "FENCELOCK_TEST_POD_URL";

#[test]
fn a_pod_needs_no_address() {
    if let Ok(url) = std::env::var(POD_URL) {
        return lock(&connect(&url), "a").acquire().unwrap().release().unwrap();
    }
    let namespace = namespace();
    let url = format!("kubernetes:?service_account={}", namespace.service_account().display());
    let mut pod = Command::new(std::env::current_exe().unwrap());
    pod.args(["access::a_pod_needs_no_address", "--exact"]).env_clear().env(POD_URL, url);
    let outside = String::from_utf8(pod.output().unwrap().stdout).unwrap();
    assert!(outside.contains("KUBERNETES_SERVICE_HOST is not set"), "{outside}");
    assert!(outside.contains("kubectl proxy"), "{outside}");
    pod.env("KUBERNETES_SERVICE_HOST", "127.0.0.1");
    let inside = pod.env("KUBERNETES_SERVICE_PORT", namespace.cluster.port().to_string()).output();
    assert!(namespace.lease("a").is_object(), "{inside:?}");
}

#[test]
fn a_client_certificate_or_a_proxy_replaces_the_token() {
    let namespace = namespace();
    let authority = namespace.cluster.authority();
    let issued = authority.issue_to_role(&namespace.name);
    let by_certificate = format!(
        "kubernetes://localhost:{}/{}?tls_ca={}&tls_cert={}&tls_key={}",
        namespace.cluster.port(),
        namespace.name,
        authority.ca().display(),
        issued.cert.display(),
        issued.key.display(),
    );
    let proxy = namespace.gateway(|_| Interception::Pass).url;
    let _lease = lock(&connect(&by_certificate), "a").acquire().unwrap();
    assert!(lock(&connect(&proxy), "a").try_acquire().unwrap().is_none());
    let in_clear = Client::connect(&format!("{proxy}?password_file=token")).unwrap_err();
    assert_eq!(in_clear.kind(), ErrorKind::InvalidArgument);
}

#[test]
fn an_unknown_certificate_is_rejected_until_the_file_has_its_ca() {
    let namespace = namespace();
    let file = namespace.service_account().join("ca.crt");
    fs::copy(Authority::new().ca(), &file).unwrap();
    let client = Client::lazy(&namespace.url(), options()).unwrap();
    let error = client.inspect("a").unwrap_err();
    assert!(error.to_string().contains("no trusted CA"), "{error}");
    fs::copy(namespace.cluster.authority().ca(), &file).unwrap();
    client.inspect("a").unwrap();
}

#[test]
fn a_denial_names_the_role() {
    let namespace = TestKubernetes::shared().namespace_with(&["get"]);
    let client = connect(&namespace.url());
    let error = lock(&client, "a").acquire().unwrap_err();
    assert!(error.kind() == ErrorKind::Denied && !error.is_retryable(), "{error}");
    for part in ["cannot create", "create role", "--verb=get,create,patch,watch,list,delete"] {
        assert!(error.to_string().contains(part), "{error}");
    }
    let report = client.server_info().unwrap().remove(0).1;
    assert!(report.contains("denied:create,patch,watch,list,delete\n"), "{report}");
}

/// Replaces the Role's rules by some that allow only the Lease with this name.
fn allow_only(namespace: &TestNamespace<'_>, name: &str) {
    let rule = |verbs: &[&str], names: &[&str]| json!({"apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "verbs": verbs, "resourceNames": names});
    let rules = [rule(&["create"], &[]), rule(&["get", "patch", "watch"], &[name])];
    let path = format!("/apis/rbac.authorization.k8s.io/v1/namespaces/{}/roles", namespace.name);
    namespace.cluster.expect("PATCH", &format!("{path}/fencelock"), &json!({"rules": rules}));
    let token = namespace.issue_token(&Value::Null);
    eventually("the Role applies", || namespace.status_for(&token) == Some(403));
}

#[test]
fn a_role_with_resource_names_serves_those_locks_and_ends_other_calls() {
    let namespace = namespace();
    allow_only(&namespace, "a");
    let client = connect(&namespace.url());
    let job = lock(&client, "a").once_in(TTL).acquire().unwrap_err();
    let both = client.lock_all([lock(&client, "a"), lock(&client, "b")]).acquire().unwrap_err();
    for error in [job, both] {
        assert!(error.kind() == ErrorKind::Denied && !error.is_retryable(), "{error}");
        assert!(error.to_string().contains("cannot get"), "{error}");
    }
    let lease = lock(&client, "a").acquire_timeout(HANG_LIMIT).unwrap();
    namespace.cluster.expect("DELETE", &namespace.path("a"), &Value::Null);
    eventually("the holder is notified", || !lease.is_held());
    let report = client.server_info().unwrap().remove(0).1;
    assert!(report.contains("denied:list,delete\nonly_names:a\n"), "{report}");
}

#[test]
fn a_revoked_permission_ends_a_wait() {
    let namespace = namespace();
    let _lease = lock(&connect(&namespace.url()), "a").acquire().unwrap();
    let wanted = lock(&connect(&namespace.url()), "a");
    let waiting = std::thread::spawn(move || wanted.acquire_timeout(TTL).unwrap_err());
    eventually("the waiter has joined", || namespace.waiters("a").len() == 1);
    allow_only(&namespace, "other");
    namespace.remove_holder("a");
    eventually("the wait has ended", || waiting.is_finished());
    let error = waiting.join().unwrap();
    assert!(error.kind() == ErrorKind::Denied && !error.is_retryable(), "{error}");
}

#[test]
fn a_rotated_token_is_read_again() {
    let namespace = namespace();
    let (cluster, file) = (namespace.cluster, namespace.service_account().join("token"));
    let secrets = format!("/api/v1/namespaces/{}/secrets", namespace.name);
    cluster.expect("POST", &secrets, &json!({"metadata": {"name": "old"}}));
    let old = namespace.issue_token(&json!({"apiVersion": "v1", "kind": "Secret", "name": "old"}));
    eventually("the old token is valid", || namespace.status_for(&old) == Some(404));
    fs::write(&file, &old).unwrap();
    let by_file = connect(&namespace.url());
    let (url, path) = (namespace.url().replace("/token&", "/missing&"), file.clone());
    let function = move || fs::read_to_string(&path).map(|token| Credentials::new("", token));
    let by_function = Client::connect_with(&url, options().credentials(function)).unwrap();
    let leases = [lock(&by_file, "a"), lock(&by_function, "b")].map(|lock| lock.acquire().unwrap());

    cluster.expect("DELETE", &format!("{secrets}/old"), &Value::Null);
    eventually("the old token is invalid", || namespace.status_for(&old) == Some(401));
    let error = Client::connect_with(&namespace.url(), options()).unwrap_err();
    assert!(error.kind() == ErrorKind::Denied && !error.to_string().contains(&old), "{error}");
    let origin = format!("the token came from the file {}", file.display());
    assert!(error.to_string().contains(&origin), "{error}");
    fs::write(&file, namespace.issue_token(&Value::Null)).unwrap();
    leases[0].renew().unwrap();
    // A function that is slow on a busy machine serves only a later connection.
    eventually("the function's new token is used", || leases[1].renew().is_ok());
}
