//! Builds the commands that take the place of others in a recovery pause, when the server may have
//! forgotten a lease.

use super::{
    ALL_KEYS, COMMAND_CAPACITY, Call, Claim, Command, CommandBuilder, Granted, WatermarkKey,
    WatermarkScope, add_keys, scripts,
};

/// The grant that the server may get back for a claim; `None` once its release has begun.
fn restorable_grant(claim: &Claim) -> Option<Granted> {
    let lease = claim.grant.as_ref().filter(|lease| claim.fixed.is_none() && !lease.is_released());
    lease.map(|lease| lease.grant)
}

impl CommandBuilder {
    /// During a recovery pause, returns the call that takes the place of the script `action`.
    pub(super) fn reclaim(&self, claim: &Claim, action: &str) -> Option<Call> {
        let ends_ms = self.pause_ends_ms.filter(|_| claim.fixed.is_none())?;
        let grant = if action == "release" {
            claim.grant.as_ref().map_or(Granted::alone(0), |lease| lease.grant)
        } else {
            restorable_grant(claim)?
        };
        Some(self.reclaim_call(claim, grant, ends_ms, action))
    }

    fn reclaim_call(&self, claim: &Claim, grant: Granted, ends_ms: u64, action: &str) -> Call {
        let mut call = self.granting_call(scripts::reclaim(), &claim.name, ALL_KEYS);
        call.command.arg(claim.token.as_bytes()).number(claim.ttl_ms);
        call.command.number(grant.fence).number(grant.slot.into()).arg(&*claim.label);
        call.command.number(ends_ms).arg(action);
        call.may_arrive_late = action == "release";
        self.with_retention(call, 7)
    }

    /// Returns the call that takes the place of a renewal: for leases during a recovery pause, and for
    /// done markers at any time, as those must not be prolonged.
    pub(super) fn restore(&self, claims: &[impl AsRef<Claim>]) -> Option<Call> {
        let first = claims.first()?.as_ref();
        let action = if first.is_marker { "marker" } else { "extend" };
        let ends_ms = self.pause_ends_ms.or(first.is_marker.then_some(0))?;
        let grants = claims.iter().map(|claim| restorable_grant(claim.as_ref()));
        let grants: Vec<Granted> = grants.collect::<Option<_>>()?;
        if let [grant] = grants[..] {
            return Some(self.reclaim_call(first, grant, ends_ms, action));
        }
        // A proxy may send a batch to the wrong server, where it must restore nothing. A lease that a
        // batch does not find is renewed again alone.
        let is_one_server = self.watermark == WatermarkScope::Server;
        let script = scripts::reclaim_batch();
        let mut command = Command::with_capacity("EVALSHA", COMMAND_CAPACITY * claims.len());
        command.arg(&script.marked.sha1).number(6 * claims.len() as u64 + u64::from(is_one_server));
        for claim in claims {
            add_keys(&mut command, &self.key_of(&claim.as_ref().name), ALL_KEYS);
        }
        if is_one_server {
            self.watermark.add_key(&mut command, &self.prefix, "");
        }
        command.number(if is_one_server { ends_ms } else { 0 }).arg(action);
        for (claim, grant) in claims.iter().map(AsRef::as_ref).zip(grants) {
            command.arg(claim.token.as_bytes()).number(claim.ttl_ms);
            command.number(grant.fence).arg(&*claim.label);
        }
        let watermark = if is_one_server { WatermarkKey::Present } else { WatermarkKey::Absent };
        let call = Call { watermark, ..Call::new(script, command) };
        Some(self.with_retention(call, 2 + 4 * claims.len()))
    }
}
