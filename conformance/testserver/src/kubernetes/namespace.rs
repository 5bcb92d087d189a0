//! A namespace for one test, with a service account that has the documented Role.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::https::Https;
use super::{Gateway, Interception, TestKubernetes, wait_for, write};
use crate::next_number;

/// The verbs of the Role in `docs/stores/kubernetes.md`.
const VERBS: &[&str] = &["get", "create", "patch", "watch", "list", "delete"];
const ACCOUNT: &str = "app";

/// A namespace, and a folder with what the kubelet would mount into its pods.
#[derive(Debug)]
pub struct TestNamespace<'a> {
    /// The API server.
    pub cluster: &'a TestKubernetes,
    /// The namespace's name, which is also the user of a client certificate that has the Role.
    pub name: String,
    dir: PathBuf,
}

impl TestKubernetes {
    /// Creates a namespace whose account has the documented Role.
    pub fn namespace(&self) -> TestNamespace<'_> {
        self.namespace_with(VERBS)
    }

    /// Creates a namespace whose account may use only these verbs on Leases, of which `get` is one.
    pub fn namespace_with(&self, verbs: &[&str]) -> TestNamespace<'_> {
        let name = format!("test-{}", next_number());
        let create = |path: &str, name: &str, mut object: Value| {
            object["metadata"] = json!({"name": name});
            let (status, body) = self.request("POST", path, &object);
            // A 409 follows a request that was retried.
            assert!(matches!(status, 201 | 409), "{path}: {body}");
        };
        create("/api/v1/namespaces", &name, json!({}));
        create(&format!("/api/v1/namespaces/{name}/serviceaccounts"), ACCOUNT, json!({}));
        let rbac = format!("/apis/rbac.authorization.k8s.io/v1/namespaces/{name}");
        let rule =
            json!({"apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "verbs": verbs});
        create(&format!("{rbac}/roles"), "fencelock", json!({"rules": [rule]}));
        let binding = json!({
            "roleRef": {"kind": "Role", "name": "fencelock"},
            "subjects": [{"kind": "ServiceAccount", "name": ACCOUNT}, {"kind": "User", "name": name}],
        });
        create(&format!("{rbac}/rolebindings"), "fencelock", binding);
        let namespace = TestNamespace { cluster: self, dir: self.dir.join(&name), name };
        let token = namespace.issue_token(&Value::Null);
        let _ = fs::create_dir(&namespace.dir);
        write(&namespace.dir.join("namespace"), &namespace.name);
        write(&namespace.dir.join("token"), &token);
        let ca = fs::read_to_string(self.authority.ca()).unwrap_or_default();
        write(&namespace.dir.join("ca.crt"), &ca);
        // The server applies a new Role with a delay.
        let status = || namespace.status_for(&token).filter(|status| *status == 404);
        wait_for(|| format!("the Role in {}", namespace.name), status);
        namespace
    }
}

impl TestNamespace<'_> {
    /// The folder with the files `token`, `ca.crt` and `namespace`.
    pub fn service_account(&self) -> &Path {
        &self.dir
    }

    /// Issues a token of the account. It is valid while `bound_to` exists, unless that is `Null`.
    pub fn issue_token(&self, bound_to: &Value) -> String {
        let path = format!("/api/v1/namespaces/{}/serviceaccounts/{ACCOUNT}/token", self.name);
        let request = json!({"spec": {"expirationSeconds": 86_400, "boundObjectRef": bound_to}});
        let issued = self.cluster.expect("POST", &path, &request);
        issued["status"]["token"].as_str().unwrap_or_default().to_owned()
    }

    /// The status that the server gives this token for a missing Lease; `None` without a response.
    pub fn status_for(&self, token: &str) -> Option<u16> {
        let response = self.cluster.admin.request(token, "GET", &self.path("none"), &Value::Null);
        response.ok().map(|(status, _)| status)
    }

    /// The URL for a client.
    pub fn url(&self) -> String {
        self.url_via(self.cluster.port)
    }

    /// The URL with another port, such as a proxy's.
    pub fn url_via(&self, port: u16) -> String {
        let (name, dir) = (&self.name, self.dir.display());
        format!(
            "kubernetes://127.0.0.1:{port}/{name}?password_file={dir}/token&tls_ca={dir}/ca.crt"
        )
    }

    /// Starts a gateway for the account. `intercept` gets the first line of each request.
    pub fn gateway(
        &self,
        intercept: impl Fn(&str) -> Interception + Send + Sync + 'static,
    ) -> Gateway {
        let server = Https::new(self.cluster.port, &self.cluster.authority.ca());
        Gateway::start(server, self.issue_token(&Value::Null), &self.name, intercept)
    }

    /// The path of a Lease, or with an empty name that of all.
    pub fn path(&self, lease: &str) -> String {
        let path = format!("/apis/coordination.k8s.io/v1/namespaces/{}/leases/{lease}", self.name);
        path.trim_end_matches('/').to_owned()
    }

    /// Returns all Leases.
    pub fn leases(&self) -> Vec<Value> {
        let list = self.cluster.expect("GET", &self.path(""), &Value::Null);
        list["items"].as_array().cloned().unwrap_or_default()
    }

    /// Returns the Lease of a lock; `Null` if there is none.
    pub fn lease(&self, lock: &str) -> Value {
        let is_meant = |lease: &Value| {
            let meta = &lease["metadata"];
            meta["name"] == lock || meta["annotations"]["fencelock/name"] == lock
        };
        self.leases().into_iter().find(is_meant).unwrap_or_default()
    }

    /// Returns the `holderIdentity` of a lock's Lease, unless it is empty.
    pub fn holder(&self, lock: &str) -> Option<String> {
        let lease = self.lease(lock);
        lease["spec"]["holderIdentity"].as_str().filter(|text| !text.is_empty()).map(str::to_owned)
    }

    /// Returns the keys of the annotations of a lock's waiters.
    pub fn waiters(&self, lock: &str) -> Vec<String> {
        let lease = self.lease(lock);
        let notes = lease["metadata"]["annotations"].as_object();
        let keys = notes.into_iter().flat_map(|notes| notes.keys());
        keys.filter(|key| key.starts_with("waiter.fencelock/")).cloned().collect()
    }

    /// Patches the Lease with this name, and creates an empty one first if there is none.
    pub fn patch(&self, lease: &str, patch: &Value) {
        self.cluster.request("POST", &self.path(""), &json!({"metadata": {"name": lease}}));
        self.cluster.expect("PATCH", &self.path(lease), patch);
    }

    /// Empties the `holderIdentity` of the Lease with this name. Returns whether it had one.
    pub fn remove_holder(&self, lease: &str) -> bool {
        let Some(holder) = self.holder(lease) else { return false };
        let step = |op, value| json!({"op": op, "path": "/spec/holderIdentity", "value": value});
        let patch = json!([step("test", &*holder), step("add", "")]);
        self.cluster.request("PATCH", &self.path(lease), &patch).0 == 200
    }
}
