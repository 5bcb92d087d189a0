//! Reads a lock's holder and waiters, lists the Leases, and reports about the server.

use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};

use super::api::{Call, Verb};
use super::names::{HOLDER, holder_id, short_id};
use super::record::{Place, Record, micros};
use super::{Leases, turn};
use crate::base::clock::Moment;
use crate::base::error::{ErrorKind, Result};
use crate::protocol::times::elapsed;
use crate::protocol::{Holder, Inspection, WAITERS_SHOWN, Waiter};

/// How many Leases one response lists at most.
const PAGE_SIZE: usize = 100;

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
    })
}

impl Leases {
    /// Shows a holder for as long as an attempt would find the lock taken. So a job whose done
    /// marker is not shown can write a new one.
    pub(super) async fn inspect(&self, name: &Arc<str>, deadline: Moment) -> Result<Inspection> {
        let view = self.read(&self.locks.get(name), deadline).await?;
        let (times, record) = (self.times(&view), view.record.unwrap_or_default());
        let holder = holder(&record, times.server).filter(|_| turn::is_held(&record, times));
        let waiters = record.queue.len() as u64;
        Ok(Inspection::new(name.to_string(), holder.into_iter().collect(), waiters))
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
        let (leases, selector, from) = (&self.api.leases, escape(selector), escape(from));
        let path = format!("{leases}?limit={PAGE_SIZE}&labelSelector={selector}&continue={from}");
        let page = self.fetch(&Call::new(Verb::List, &path, None), deadline).await?;
        let records = page["items"].as_array().into_iter().flatten().map(Record::parse);
        let next = page["metadata"]["continue"].as_str().filter(|next| !next.is_empty());
        Ok((records.collect::<Result<_>>()?, next.map(str::to_owned)))
    }

    async fn fetch(&self, call: &Call, deadline: Moment) -> Result<Value> {
        let reply = self.api.call(call, deadline).await?;
        if reply.status < 300 { Ok(reply.body) } else { Err(self.api.refusal(call.verb, &reply)) }
    }

    /// Returns the server's version. Every account may read it, so this checks only the address,
    /// the certificate and the token.
    pub(super) async fn version(&self, deadline: Moment) -> Result<String> {
        let version = self.fetch(&Call::new(Verb::Get, "/version", None), deadline).await?;
        version["gitVersion"].as_str().map(str::to_owned).ok_or_else(super::errors::garbled)
    }

    /// The server's name, and a report with its version, its time and the verbs that it denies.
    pub(super) async fn info(&self, deadline: Moment) -> Result<(String, String)> {
        let (version, namespace) = (self.version(deadline).await?, self.api.cluster.namespace());
        let mut denied = Vec::new();
        for verb in ["get", "create", "patch", "watch", "list", "delete"] {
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
        let report = format!(
            "kubernetes_version:{version}\nnamespace:{namespace}\ndenied:{}\nserver_time_usec:{}\n",
            denied.join(","),
            micros(self.api.time())
        );
        Ok((self.api.cluster.to_string(), report))
    }
}

/// Escapes the value of a query parameter.
fn escape(text: &str) -> String {
    text.bytes().fold(String::new(), |mut escaped, byte| {
        if byte.is_ascii_alphanumeric() {
            escaped.push(byte.into());
        } else {
            // Writing to a String cannot fail.
            let _ = write!(escaped, "%{byte:02X}");
        }
        escaped
    })
}
