//! The invariants of the lanes; see [`crate::client::invariants`].

use super::Lanes;
use crate::client::invariants::{Checked, none, same};
use crate::client::requests::Requests;

impl Lanes {
    pub(in crate::client) fn check_invariants(&self, requests: &Requests) -> Checked {
        let on_lanes =
            || requests.all().filter_map(|request| Some((request.lane?.connection, request)));
        for (id, open) in self.open.iter() {
            let here = || on_lanes().filter(|(connection, _)| connection == id);
            same("a lane's in_flight", &(open.in_flight as usize), &here().count())?;
            let awaited = here().filter(|(_, request)| request.sender.call().is_some()).count();
            same("a lane's awaited", &(open.awaited as usize), &awaited)?;
            let is_listed = self.ready.iter().any(|(.., ready)| ready == id);
            same("a lane's is_ready", &open.is_ready, &is_listed)?;
        }
        let stranded = on_lanes().find(|(connection, _)| !self.open.contains_key(connection));
        none("a request is on a lane that is not open", stranded)
    }
}
