//! Checks whether the account may use the Leases of its namespace.

use super::{Finding, error_finding, ok_finding, warning};
use crate::conditions::Info;

/// The remedy for a slow hand-over.
pub(super) const WATCH: &str =
    "allow the account to watch Leases, and let proxies stream responses";

pub(super) fn check_server(server: &str, info: &Info<'_>) -> Vec<Finding> {
    let text = |name| info.get(name).unwrap_or_default();
    let (namespace, denied) = (text("namespace"), text("denied"));
    let create = format!("kubectl -n {namespace} create");
    let remedy = format!(
        "{create} role fencelock --resource=leases --verb=get,create,patch,watch,list,delete\n\
         {create} rolebinding fencelock --role=fencelock --serviceaccount=ITS_NAMESPACE:ACCOUNT"
    );
    let what = format!("the account lacks these verbs on the namespace's Leases: {denied}");
    let permissions = if denied.is_empty() {
        ok_finding("the account has every permission that locks need".to_owned())
    } else if denied.split(',').all(|verb| matches!(verb, "list" | "delete")) {
        warning(format!("{what}; locks work, but unused Leases stay"), remedy)
    } else {
        error_finding(what, &remedy)
    };
    vec![ok_finding(format!("{server} is Kubernetes {}", text("kubernetes_version"))), permissions]
}
