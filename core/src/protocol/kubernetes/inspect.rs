//! Reads a lock's holder and waiters, lists the Leases, and reports about the server.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use serde_json::{Value, json};

use super::api::{Call, Verb};
use super::errors::refusal;
use super::locks::View;
use super::names::{HOLDER, holder_id, short_id};
use super::record::{Place, Record, micros};
use super::takeover::Times;
use super::{Leases, takeover};
use crate::base::clock::Moment;
use crate::base::error::{ErrorKind, Result};
use crate::base::percent;
use crate::protocol::tasks::{now, timeout_at};
use crate::protocol::times::elapsed;
use crate::protocol::{Holder, Inspection, WAITERS_SHOWN, Waiter};

/// How many Leases one response lists at most.
const PAGE_SIZE: usize = 100;
/// How long an inspection waits for this client's earlier changes of the lock.
const MAX_ORDER_WAIT: Duration = Duration::from_millis(100);
/// The verbs of the documented Role.
const VERBS: [&str; 6] = ["get", "create", "patch", "watch", "list", "delete"];

fn holder(record: &Record, time: Duration) -> Option<Holder> {
    let identity = record.holder()?;
    let is_ours = identity.starts_with(HOLDER);
    let ttl = record.ttl.filter(|ttl| is_ours && *ttl <= record.duration());
    let ttl = ttl.unwrap_or(record.duration());
    // The stamp has the second of the last renewal, and `renewTime` usually the fraction.
    let renewed = record.stamp.map_or(time, |stamp| {
        record.renewed().unwrap_or(stamp).clamp(stamp, stamp + Duration::from_secs(1))
    });
    Some(Holder {
        id: holder_id(identity),
        foreign: !is_ours,
        fence: is_ours.then_some(record.fence),
        ttl: is_ours.then_some(ttl),
        remaining: Some(ttl.saturating_sub(time.saturating_sub(renewed))),
        held: record.acquired.filter(|_| is_ours).and_then(|at| elapsed(micros(at), micros(time))),
        label: if is_ours { record.label.clone() } else { identity.to_owned() },
        slot: 0,
        seen_at: Some(micros(time)),
    })
}

impl Leases {
    /// Shows a holder for as long as an attempt would find the lock taken. So a job whose done
    /// marker is not shown can write a new one.
    pub(super) async fn inspect(&self, name: &Arc<str>, deadline: Moment) -> Result<Inspection> {
        let lock = self.locks.get(name);
        // Follow this client's changes, so that a waiter that has just left is not counted.
        drop(timeout_at(deadline.min(now() + MAX_ORDER_WAIT), lock.order.lock()).await);
        let view = self.read(&lock, deadline).await?;
        Ok(self.inspection(name, view))
    }

    /// Inspects a lock for a follower, which asks again and again. A watch saves the reads.
    pub(super) async fn follow(
        self: &Arc<Self>,
        name: &Arc<str>,
        deadline: Moment,
    ) -> Result<Inspection> {
        let lock = self.locks.get(name);
        let is_enough = |view: &View| {
            let (record, times) = (view.record.clone().unwrap_or_default(), self.times(view));
            if takeover::is_held(&record, times) {
                return lock.state().is_current(record.duration());
            }
            // Only a read shows that a lease has run out, as the watch may have missed a renewal.
            let age = now().since(view.seen);
            let then = Times {
                unchanged: times.unchanged.saturating_sub(age),
                server: times.server.saturating_sub(age),
            };
            !takeover::is_held(&record, then) && lock.state().is_current(Duration::MAX)
        };
        // The engine takes any response for the end of an outage, so it must come from the server.
        let is_failing = self.is_failing.load(Ordering::Relaxed);
        let view = match lock.view().filter(|view| !is_failing && is_enough(view)) {
            Some(view) => view,
            None => self.read(&lock, deadline).await?,
        };
        self.keep_watching(&lock, now());
        Ok(self.inspection(name, view))
    }

    fn inspection(&self, name: &str, view: View) -> Inspection {
        let (times, record) = (self.times(&view), view.record.unwrap_or_default());
        let holder = holder(&record, times.server).filter(|_| takeover::is_held(&record, times));
        let waiters = record.queue.len() as u64;
        Inspection::new(name.to_owned(), holder.into_iter().collect(), waiters)
    }

    pub(super) async fn waiters(&self, name: &Arc<str>, deadline: Moment) -> Result<Vec<Waiter>> {
        let record = self.read(&self.locks.get(name), deadline).await?.record.unwrap_or_default();
        let waiter = |place: &Place| Waiter {
            id: short_id(&place.id),
            label: place.label.clone(),
            waited: elapsed(place.ticket, micros(self.api.time())),
        };
        Ok(record.queue.iter().take(WAITERS_SHOWN).map(waiter).collect())
    }

    pub(super) async fn names(&self, deadline: Moment) -> Result<Vec<String>> {
        let (mut names, mut next) = (Vec::new(), Some(String::new()));
        while let Some(from) = next {
            let records;
            (records, next) = self.list("", &from, deadline).await?;
            let is_used = |record: &Record| record.holder().is_some() || !record.queue.is_empty();
            names.extend(records.into_iter().filter(is_used).filter_map(|record| record.name));
        }
        Ok(names)
    }

    /// Returns one page of the Leases that match a label selector, and where the next page begins.
    /// The first one begins at the empty text.
    pub(super) async fn list(
        &self,
        selector: &str,
        from: &str,
        deadline: Moment,
    ) -> Result<(Vec<Record>, Option<String>)> {
        let leases = &self.api.leases;
        let selector = percent::encode(selector);
        let from = percent::encode(from);
        let path = format!("{leases}?limit={PAGE_SIZE}&labelSelector={selector}&continue={from}");
        let page = self.fetch(&Call::new(Verb::List, &path, None), deadline).await?;
        let records = page["items"].as_array().into_iter().flatten().map(Record::parse);
        let next = page["metadata"]["continue"].as_str().filter(|next| !next.is_empty());
        Ok((records.collect::<Result<_>>()?, next.map(str::to_owned)))
    }

    async fn fetch(&self, call: &Call, deadline: Moment) -> Result<Value> {
        let reply = self.api.call(call, deadline).await?;
        if reply.status < 300 { Ok(reply.body) } else { Err(refusal(reply.status, &reply.body)) }
    }

    /// Returns the account's rules for Leases that are limited by `resourceNames`: the names for
    /// each verb.
    async fn named_rules(&self, deadline: Moment) -> Result<BTreeMap<String, BTreeSet<String>>> {
        let path = "/apis/authorization.k8s.io/v1/selfsubjectrulesreviews";
        let review = json!({"spec": {"namespace": self.api.cluster.namespace()}});
        let review = match self.fetch(&Call::new(Verb::Create, path, Some(review)), deadline).await
        {
            Err(error) if error.kind() == ErrorKind::Denied => Value::Null,
            review => review?,
        };
        let mut by_verb = BTreeMap::<_, BTreeSet<_>>::new();
        for rule in review["status"]["resourceRules"].as_array().into_iter().flatten() {
            let list = |key| rule[key].as_array().into_iter().flatten().filter_map(Value::as_str);
            let has = |key, wanted| list(key).any(|one| one == wanted || one == "*");
            if has("apiGroups", "coordination.k8s.io") && has("resources", "leases") {
                for verb in VERBS.into_iter().filter(|verb| has("verbs", verb)) {
                    let names = list("resourceNames").map(str::to_owned);
                    by_verb.entry(verb.to_owned()).or_default().extend(names);
                }
            }
        }
        Ok(by_verb)
    }

    /// The server's name, and a report with its version, its time and the verbs that it denies. If
    /// the account can use only some Leases, `only_names` has them, and `denied` is about those.
    pub(super) async fn info(&self, deadline: Moment) -> Result<(String, String)> {
        let (version, namespace) =
            (self.api.version(deadline).await?, self.api.cluster.namespace());
        let mut denied = Vec::new();
        for verb in VERBS {
            let review = json!({"spec": {"resourceAttributes": {
                "group": "coordination.k8s.io",
                "resource": "leases",
                "namespace": namespace,
                "verb": verb,
            }}});
            let path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
            match self.fetch(&Call::new(Verb::Create, path, Some(review)), deadline).await {
                Ok(review) if review["status"]["allowed"] == true => {}
                // An anonymous user may not even ask.
                Err(error) if error.kind() != ErrorKind::Denied => return Err(error),
                _ => denied.push(verb),
            }
        }
        let mut only_names = String::new();
        let needed: Vec<_> =
            ["get", "patch"].into_iter().filter(|it| denied.contains(it)).collect();
        if let Some(first) = needed.first() {
            let rules = self.named_rules(deadline).await?;
            let allows =
                |verb: &str, name: &str| rules.get(verb).is_some_and(|names| names.contains(name));
            let names = rules.get(*first).into_iter().flatten().map(String::as_str);
            let names: Vec<_> =
                names.filter(|name| needed.iter().all(|verb| allows(verb, name))).collect();
            if !names.is_empty() {
                // The server does not know the name of a new object when it authorizes a request.
                let is_named = |verb| verb != "create" && names.iter().all(|it| allows(verb, it));
                denied.retain(|verb| !is_named(verb));
                only_names = format!("only_names:{}\n", names.join(","));
            }
        }
        let report = format!(
            "kubernetes_version:{version}\nnamespace:{namespace}\ndenied:{}\n{only_names}\
             server_time_usec:{}\n",
            denied.join(","),
            micros(self.api.time())
        );
        Ok((self.api.cluster.to_string(), report))
    }
}
