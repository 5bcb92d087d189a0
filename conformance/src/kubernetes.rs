//! Direct access to locks in Kubernetes. Scenarios share one API server, and each has a namespace.

use fencelock_testserver::{TestKubernetes, TestNamespace};
use serde_json::json;

/// A scenario's namespace. The methods that write need a lock whose name is valid for a Lease.
#[derive(Debug)]
pub struct KubernetesFixture {
    /// The namespace, with its API server.
    pub namespace: TestNamespace<'static>,
}

impl KubernetesFixture {
    pub(crate) fn shared() -> Self {
        Self { namespace: TestKubernetes::shared().namespace() }
    }

    /// Returns the duration of the lock's lease in ms, or a negative number if it is free.
    pub(crate) fn duration_ms(&self, lock: &str) -> i64 {
        let seconds = self.namespace.lease(lock)["spec"]["leaseDurationSeconds"].as_i64();
        self.namespace.holder(lock).and(seconds).map_or(-2, |seconds| seconds * 1000)
    }

    pub(crate) fn plant_holder(&self, lock: &str, identity: &str, ms: i64) {
        let spec = json!({"holderIdentity": identity, "leaseDurationSeconds": ms / 1000});
        self.namespace.patch(lock, &json!({"spec": spec}));
    }

    /// Describes the holders and waiters of all locks.
    pub fn remaining_entries(&self) -> Vec<String> {
        let mut entries = Vec::new();
        for lease in self.namespace.leases() {
            let name = lease["metadata"]["name"].as_str().unwrap_or_default();
            let found = self.namespace.holder(name).into_iter().chain(self.namespace.waiters(name));
            entries.extend(found.map(|entry| format!("{entry} in {name}")));
        }
        entries
    }
}
