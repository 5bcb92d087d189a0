//! The manifests in `docs/stores/kubernetes.md`.

use serde_json::Value;

use crate::namespace;

const PAGE: &str = include_str!("../../../docs/stores/kubernetes.md");

#[test]
fn the_server_accepts_each_manifest_and_the_role_is_the_one_that_tests_use() {
    let namespace = namespace();
    let blocks = PAGE.split("```yaml\n").skip(1).map(|rest| rest.split("```").next().unwrap());
    let mut kinds = Vec::new();
    for manifest in blocks.flat_map(|block| block.split("---\n")) {
        let field = |name| manifest.lines().find_map(|line| line.strip_prefix(name)).unwrap();
        let (version, kind) = (field("apiVersion: "), field("kind: "));
        let root = if version == "v1" { "api" } else { "apis" };
        let all =
            format!("/{root}/{version}/namespaces/{}/{}s", namespace.name, kind.to_lowercase());
        let path = format!("{all}?dryRun=All&fieldValidation=Strict");
        let renamed = manifest.replace("metadata: { name: ", "metadata: { name: new-");
        let accepted = namespace.cluster.expect("POST", &path, &renamed.into());
        if kind == "Role" {
            let used = namespace.cluster.expect("GET", &format!("{all}/fencelock"), &Value::Null);
            assert_eq!(accepted["rules"], used["rules"]);
        }
        kinds.push(kind);
    }
    assert_eq!(
        kinds,
        ["ServiceAccount", "Role", "RoleBinding", "Deployment", "Deployment", "CronJob"]
    );
}
