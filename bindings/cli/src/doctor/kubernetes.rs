//! Checks whether the account may use the Leases of its namespace.

use std::collections::BTreeSet;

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
    let mut findings =
        vec![ok_finding(format!("{server} is Kubernetes {}", text("kubernetes_version")))];
    let only_names = info.get("only_names");
    if let Some(names) = only_names {
        let what = format!(
            "the account may use only these Leases: {names}; other locks fail, and so do once and \
             --once-every, which need further names"
        );
        findings.push(warning(what, "to allow them, remove resourceNames from the Role"));
    }
    let leases = if only_names.is_some() { "those" } else { "the namespace's" };
    let what = format!("the account lacks these verbs on {leases} Leases: {denied}");
    let effects: Option<BTreeSet<_>> =
        denied.split(',').map(|verb| effect_of_lacking(verb, only_names.is_some())).collect();
    findings.push(match effects.map(Vec::from_iter) {
        _ if denied.is_empty() && only_names.is_some() => {
            ok_finding("the account lacks no verb on those Leases".to_owned())
        }
        _ if denied.is_empty() => {
            ok_finding("the account has every permission that locks need".to_owned())
        }
        Some(effects) => {
            warning(format!("{what}; locks work, but {}", effects.join(", and ")), remedy)
        }
        None => error_finding(what, &remedy),
    });
    findings
}

/// What happens without a verb; `None` if no lock works.
fn effect_of_lacking(verb: &str, has_only_names: bool) -> Option<&'static str> {
    match verb {
        "list" | "delete" => Some("unused Leases stay"),
        "watch" => Some("waiters and leaders notice changes late"),
        "create" if has_only_names => Some("their Leases must exist already"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::super::Level;
    use super::*;

    #[test]
    fn only_a_role_under_which_no_lock_works_is_an_error() {
        let fails =
            |report| check_server("", &Info(report)).iter().any(|it| it.level == Level::Error);
        assert!(!fails("denied:watch,list\n") && !fails("denied:create,delete\nonly_names:a\n"));
        assert!(fails("denied:create\n") && fails("denied:get,patch\n"));
    }

    #[test]
    fn a_role_with_names_is_not_said_to_serve_all_locks() {
        let findings = check_server("", &Info("denied:\nonly_names:a\n"));
        assert!(findings.last().unwrap().what.ends_with("on those Leases"));
    }
}
