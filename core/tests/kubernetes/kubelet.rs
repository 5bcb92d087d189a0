//! Stands in for the kubelet: runs a namespace's pods as local processes, and reports their state to
//! the real controllers.

use std::collections::HashMap;
use std::fs;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::sync::OnceLock;

use fencelock_testserver::{TestKubernetes, TestNamespace, create_dir, start_child};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::{eventually, namespace};

/// The Job controller counts its delay before a retry from a pod's end, so this time skips it.
const LONG_AGO: &str = "2020-01-01T00:00:00Z";

pub(crate) struct Kubelet {
    pub(crate) namespace: TestNamespace<'static>,
    /// The pods' working folder, which also replaces `/opt/shop`. Each pod has its own `/tmp` in it.
    pub(crate) folder: PathBuf,
    /// The process of each pod that exists, by the pod's name.
    processes: HashMap<String, Child>,
}

/// The command `fencelock`, which the test runner builds with this test.
fn program() -> PathBuf {
    let program = fencelock_testserver::built_file("fencelock");
    assert!(program.exists(), "{} is missing; run make test-kubernetes", program.display());
    program
}

fn name_of(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap()
}

impl Kubelet {
    pub(crate) fn new() -> Self {
        // Two controller managers would each create the pods.
        static CONTROLLERS: OnceLock<Child> = OnceLock::new();
        let cluster = TestKubernetes::shared();
        CONTROLLERS.get_or_init(|| cluster.start_controllers("job,deployment,replicaset"));
        Self { namespace: namespace(), folder: create_dir(), processes: HashMap::new() }
    }

    /// Sends a request that must succeed. `path` is relative to the namespace in this API `group`.
    pub(crate) fn request(&self, method: &str, group: &str, path: &str, body: &Value) -> Value {
        let path = format!("/{group}/namespaces/{}/{path}", self.namespace.name);
        self.namespace.cluster.expect(method, &path, body)
    }

    /// Puts a shell script into `/opt/shop`.
    pub(crate) fn install(&self, name: &str, script: &str) {
        // A child writes it: if another test forked while we had it open, it could not be run.
        let write = r#"printf '#!/bin/sh\n%s\n' "$1" >"$0" && chmod +x "$0""#;
        let mut shell = Command::new("sh");
        shell.args(["-c", write, name, script]).current_dir(&self.folder);
        assert!(shell.status().unwrap().success());
    }

    /// Returns a file that the pods write; it is empty if they have not created it.
    pub(crate) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.folder.join(name)).unwrap_or_default()
    }

    pub(crate) fn pods(&self) -> Vec<Value> {
        self.request("GET", "api/v1", "pods", &Value::Null)["items"].as_array().unwrap().clone()
    }

    /// Runs the pods until the condition holds.
    pub(crate) fn run_until(&mut self, what: &str, is: impl Fn(&Self) -> bool) {
        eventually(what, || {
            self.sync();
            is(self)
        });
    }

    fn sync(&mut self) {
        let pods = self.pods();
        // A pod without a node is deleted at once, so its process ends afterwards.
        self.processes.retain(|name, process| {
            let exists = pods.iter().any(|pod| name_of(pod) == name);
            if !exists && process.try_wait().unwrap().is_none() {
                kill_process(Pid::from_child(process), Signal::TERM).unwrap();
                process.wait().unwrap();
            }
            exists
        });
        for pod in &pods {
            let status = self.status(pod);
            if ["/phase", "/conditions/0/status"]
                .iter()
                .any(|field| status.pointer(field) != pod["status"].pointer(field))
            {
                let (namespace, name) = (&self.namespace, name_of(pod));
                let path = format!("/api/v1/namespaces/{}/pods/{name}/status", namespace.name);
                let (code, body) =
                    namespace.cluster.request("PATCH", &path, &json!({"status": status}));
                // A controller may have deleted the pod since the list.
                assert!(matches!(code, 200 | 404), "{body}");
            }
        }
    }

    /// Starts a pod if it is new, and returns its status.
    fn status(&mut self, pod: &Value) -> Value {
        let (name, container) = (name_of(pod), &pod["spec"]["containers"][0]);
        if !self.processes.contains_key(name) {
            fs::create_dir(self.folder.join(name)).unwrap();
            let process = start_child(self.command(pod, &container["command"])).unwrap();
            self.processes.insert(name.to_owned(), process);
        }
        let Some(exit) = self.processes.get_mut(name).unwrap().try_wait().unwrap() else {
            let probe = &container["readinessProbe"];
            let is_ready = probe.is_null()
                || self.command(pod, &probe["exec"]["command"]).status().unwrap().success();
            let ready = json!({"type": "Ready", "status": if is_ready { "True" } else { "False" }});
            return json!({"phase": "Running", "conditions": [ready]});
        };
        let state = json!({"terminated": {"exitCode": exit.code(), "finishedAt": LONG_AGO}});
        json!({
            "phase": if exit.success() { "Succeeded" } else { "Failed" },
            "conditions": [{"type": "Ready", "status": "False"}],
            "containerStatuses": [{"name": container["name"], "state": state}],
        })
    }

    /// Returns a command that runs these words with the pod's files and environment.
    fn command(&self, pod: &Value, words: &Value) -> Command {
        let folder = self.folder.display();
        let mut words = words.as_array().unwrap().iter().map(|word| {
            let word = word.as_str().unwrap();
            word.replace("/tmp/", &format!("{folder}/{}/", name_of(pod)))
                .replace("/opt/shop/", &format!("{folder}/"))
        });
        let first = words.next().unwrap();
        let mut command = Command::new(if first == "fencelock" { program() } else { first.into() });
        command.args(words).current_dir(&self.folder).env_clear();
        command.env("PATH", std::env::var_os("PATH").unwrap()).env("HOSTNAME", name_of(pod));
        command.env("KUBERNETES_SERVICE_HOST", "127.0.0.1");
        command.env("KUBERNETES_SERVICE_PORT", self.namespace.cluster.port().to_string());
        // The account's files can't be mounted at their usual place.
        let url =
            format!("kubernetes:?service_account={}", self.namespace.service_account().display());
        for variable in pod["spec"]["containers"][0]["env"].as_array().unwrap() {
            let value = variable["value"].as_str().unwrap();
            let value = if value == "kubernetes:" { &url } else { value };
            command.env(variable["name"].as_str().unwrap(), value);
        }
        command
    }
}

impl Drop for Kubelet {
    fn drop(&mut self) {
        for process in self.processes.values_mut() {
            let _ = process.kill();
            let _ = process.wait();
        }
        let _ = fs::remove_dir_all(&self.folder);
    }
}
