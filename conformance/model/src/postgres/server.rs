//! The SQL functions, for one lock. Each call is one transaction.

use super::flaw::Flaw;
use super::setting::{CAP, CLIENTS, Mode, Setting};
use super::tables::{Boot, Grant, Lease, Tables, Used};

/// For how many ticks `use` marks the database as in use.
const MARK: u8 = 2;
/// How many ticks after its end a mark still causes a pause after a restart.
const GRACE: u8 = CAP;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Request {
    Acquire,
    Poll,
    Extend,
    Reclaim,
    Release,
    Cancel,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Answer {
    Granted(Grant),
    Queued,
    Gone,
    Renewed,
    ClaimIt,
    NotHeld,
    Freed,
    Unready,
}

#[derive(Clone, Copy, Debug, Default, Hash)]
pub(super) struct Server {
    pub tables: Tables,
    pub boot: Option<Boot>,
    pub timeline: u8,
    /// For each client, whether its session is alive. Waiters without a session are skipped.
    pub listening: [bool; CLIENTS],
    /// For each client, whether its open transaction has passed `check`, and so locks its row's key.
    pub checked: [bool; CLIENTS],
    /// The clock, reduced to what fences need: the largest fence that it has passed.
    pub clock: u8,
    /// For how many more ticks the clock is behind the fences that the old primary gave.
    pub behind: u8,
}

impl Server {
    pub(super) fn tick(&mut self) {
        self.tables.tick();
        self.behind = self.behind.saturating_sub(1);
        if let Some(boot) = &mut self.boot {
            boot.pause = boot.pause.saturating_sub(1);
            boot.marked = boot.marked.saturating_sub(1);
            if boot.pause == 0 {
                self.tables = self.tables.unconfirmed();
            }
        }
    }

    /// Whether the server may have forgotten a lease that is still held.
    pub(super) fn in_doubt(&self) -> bool {
        self.boot.is_none_or(|boot| boot.pause > 0)
    }
}

/// One transaction.
pub(super) struct Call<'a> {
    server: &'a mut Server,
    setting: &'a Setting,
    flaw: Option<Flaw>,
    /// Whether the commit waits for the disk.
    pub durable: bool,
    /// The grants that the transaction announces by message.
    pub messages: [Option<Grant>; CLIENTS],
}

impl<'a> Call<'a> {
    pub(super) fn new(server: &'a mut Server, setting: &'a Setting, flaw: Option<Flaw>) -> Self {
        Self { server, setting, flaw, durable: false, messages: [None; CLIENTS] }
    }

    fn has(&self, flaw: Flaw) -> bool {
        self.flaw == Some(flaw)
    }

    /// Executes a request. After `Unready`, the client's call of `use` is run immediately, as the
    /// response has changed nothing.
    pub(super) fn answer(&mut self, client: usize, request: Request, grant: Grant) -> Answer {
        let needs_mark = match request {
            Request::Acquire | Request::Poll | Request::Reclaim => true,
            Request::Extend => !self.has(Flaw::RenewalWithoutMark) || self.server.boot.is_none(),
            Request::Release | Request::Cancel => false,
        };
        if needs_mark && !self.is_ready(self.setting.ttl(client)) {
            self.mark(self.setting.ttl(client));
            return Answer::Unready;
        }
        match request {
            Request::Acquire | Request::Poll => self.acquire_or_poll(client, request),
            Request::Extend => self.extend(client, grant),
            Request::Reclaim => self.reclaim(client, grant),
            Request::Release | Request::Cancel => self.release(client),
        }
    }

    pub(super) fn is_ready(&self, ttl: u8) -> bool {
        self.server.boot.is_some_and(|boot| {
            (boot.marked > 0 || self.has(Flaw::MarkNeverRunsOut))
                && (boot.longest >= ttl.min(CAP) || self.has(Flaw::LongerTtlUnmarked))
        })
    }

    /// Models `fencelock.use`.
    pub(super) fn mark(&mut self, ttl: u8) {
        let Server { tables: Tables { used, .. }, timeline, boot, .. } = *self.server;
        let longest = used.longest.max(ttl.min(CAP));
        // The schema's installation notes the timeline, as the replica may miss the first call of this function.
        let unknown = self.has(Flaw::FirstMarkMissed) && used.longest == 0;
        let failed_over = used.timeline != timeline && !unknown && !self.has(Flaw::TimelineIgnored);
        let pause = match boot {
            Some(_) if self.has(Flaw::EachUsePauses) => longest,
            Some(boot) => boot.pause,
            None if self.has(Flaw::NoPause) || used.left == 0 && !failed_over => 0,
            None if self.has(Flaw::PauseForCallersTtl) => ttl.min(CAP),
            None if self.has(Flaw::PauseWithoutCallersTtl) => used.longest,
            None => longest - u8::from(self.has(Flaw::PauseTooShort)),
        };
        let left = MARK + if self.has(Flaw::NoGrace) { 0 } else { GRACE };
        self.server.boot = Some(Boot { pause, marked: MARK, longest });
        self.server.tables.used = Used { left, longest, timeline };
        self.durable |= !self.has(Flaw::MarkNotDurable);
    }

    /// Makes the commit durable if this client's lease is long, unless the flaw `unless` is planted.
    fn make_durable_if_long(&mut self, client: usize, unless: Flaw) {
        self.durable |= self.setting.ttl(client) > CAP && !self.has(unless);
    }

    fn is_alone(&self, client: usize) -> bool {
        self.setting.mode(client) == Mode::Alone
    }

    /// Whether a writer's transaction keeps the lock's key from changing.
    fn is_guarded(&self) -> bool {
        (0..CLIENTS).any(|client| self.server.checked[client] && self.is_alone(client))
    }

    fn prolong(&mut self, client: usize) {
        let in_doubt = self.server.in_doubt();
        if let Some(lease) = &mut self.server.tables.leases[client] {
            lease.left = self.setting.ttl(client);
            lease.confirmed = in_doubt;
        }
        self.make_durable_if_long(client, Flaw::LongRenewalNotDurable);
    }

    fn acquire_or_poll(&mut self, client: usize, request: Request) -> Answer {
        self.server.listening[client] = true;
        self.admit(Some(client));
        let is_new = request == Request::Acquire && self.server.tables.leases[client].is_none();
        if is_new {
            self.server.tables.join_queue(client);
            self.admit(Some(client));
        }
        // In the pause, a later grant to another client may be forgotten.
        let may_confirm = !self.server.in_doubt() || self.has(Flaw::GrantConfirmedInPause);
        let lapsed_will_do = self.has(Flaw::LapsedGrantConfirmed);
        match self.server.tables.leases[client] {
            Some(lease) if may_confirm && (lease.left > 0 || lapsed_will_do) => {
                if !is_new {
                    self.prolong(client);
                }
                Answer::Granted(lease.grant)
            }
            _ if self.server.tables.places[client] > 0 => Answer::Queued,
            _ => Answer::Gone,
        }
    }

    /// Removes expired leases, except those of sharers with an open transaction.
    fn sweep(&mut self) {
        for client in 0..self.setting.clients.len() {
            if !self.server.checked[client] || self.is_alone(client) {
                self.server.tables.leases[client].take_if(|lease| lease.left == 0);
            }
        }
    }

    /// Whether a new client would get the lock exclusively, once the waiters are gone.
    pub(super) fn is_vacant(&mut self) -> bool {
        self.sweep();
        !self.server.in_doubt() && self.server.tables.leases.iter().all(Option::is_none)
    }

    /// The leases that keep this client from this slot.
    fn rivals(&self, client: usize, slot: u8) -> impl Iterator<Item = (usize, Lease)> + use<'a> {
        let (setting, leases) = (self.setting, self.server.tables.leases);
        (0..CLIENTS).filter_map(move |other| Some((other, leases[other]?))).filter(
            move |(other, lease)| setting.exclude((client, slot), (*other, lease.grant.slot)),
        )
    }

    /// Grants the lock to the waiters at the head of the queue. The caller gets no message for its own
    /// grant, which is in the response.
    fn admit(&mut self, caller: Option<usize>) {
        let open = !self.server.in_doubt() && self.is_ready(0);
        if !(open || caller.is_none() && self.has(Flaw::HandOffInPause)) {
            return;
        }
        while let Some(first) = self.server.tables.first_in_queue() {
            self.sweep();
            if self.is_guarded() && !self.has(Flaw::GrantPastWriter) {
                return;
            }
            if self.server.listening[first] {
                let slots = if self.setting.mode(first) == Mode::Slot { 2 } else { 1 };
                let free = (0..slots).find(|&slot| self.rivals(first, slot).next().is_none());
                let Some(slot) = free.filter(|_| self.server.tables.leases[first].is_none()) else {
                    return;
                };
                let grant = self.grant(first, slot);
                if caller == Some(first) {
                    self.make_durable_if_long(first, Flaw::LongGrantNotDurable);
                } else {
                    self.make_durable_if_long(first, Flaw::LongHandOffNotDurable);
                    self.messages[first] = Some(grant);
                }
            }
            self.server.tables.leave_queue(first);
        }
    }

    fn grant(&mut self, client: usize, slot: u8) -> Grant {
        let by_clock = self.server.behind == 0 && !self.has(Flaw::FenceWithoutClock);
        let server = &mut *self.server;
        let fence = 1 + server.tables.fence.max(if by_clock { server.clock } else { 0 });
        server.clock = server.clock.max(fence);
        server.tables.fence = fence;
        let (grant, left) = (Grant { fence, slot }, self.setting.ttl(client));
        server.tables.leases[client] = Some(Lease { grant, left, ended: false, confirmed: false });
        grant
    }

    fn extend(&mut self, client: usize, grant: Grant) -> Answer {
        match self.server.tables.leases[client] {
            Some(lease) if lease.grant == grant && lease.left > 0 => {
                self.prolong(client);
                Answer::Renewed
            }
            _ if self.server.in_doubt() && !self.has(Flaw::NoReclaim) => Answer::ClaimIt,
            _ => Answer::NotHeld,
        }
    }

    fn may_reclaim(&self, client: usize, grant: Grant) -> bool {
        let tables = &self.server.tables;
        let known = tables.leases[client].filter(|lease| lease.grant == grant);
        let is_over = match known {
            Some(lease) => lease.ended,
            // Sharers come back in any order, so a newer fence says nothing against one of them.
            None => self.is_alone(client) && grant.fence <= tables.fence,
        };
        let forced = grant.fence <= tables.forced && !self.has(Flaw::ForcedSharerReclaims);
        let stays = |(other, lease): (usize, Lease)| {
            lease.grant.fence > grant.fence
                || self.server.checked[other]
                || lease.confirmed && !self.has(Flaw::ReclaimDisplacesConfirmed)
        };
        let changes_key = grant.fence > tables.fence || self.has(Flaw::ReclaimFearsOwnWriter);
        (self.server.in_doubt() || self.has(Flaw::ReclaimAfterPause))
            && !(is_over || forced || changes_key && self.is_guarded())
            && !self.rivals(client, grant.slot).any(stays)
    }

    fn reclaim(&mut self, client: usize, grant: Grant) -> Answer {
        if !self.may_reclaim(client, grant) {
            return Answer::NotHeld;
        }
        for (other, _) in self.rivals(client, grant.slot) {
            if !self.has(Flaw::ReclaimLeavesRival) {
                self.server.tables.leases[other] = None;
            }
        }
        let confirmed = self.server.in_doubt();
        let (left, tables) = (self.setting.ttl(client), &mut self.server.tables);
        tables.leave_queue(client);
        tables.fence = tables.fence.max(grant.fence);
        tables.leases[client] = Some(Lease { grant, left, ended: false, confirmed });
        self.make_durable_if_long(client, Flaw::LongReclaimNotDurable);
        Answer::Renewed
    }

    /// Ends a client's lease, and returns whether it was still valid.
    fn end(&mut self, client: usize) -> bool {
        let Some(lease) = self.server.tables.leases[client].take() else { return false };
        let leaves_trace = if self.is_alone(client) {
            lease.confirmed && !self.has(Flaw::ReleaseForgetsConfirmed)
        } else {
            self.server.checked[client] || self.server.in_doubt()
        };
        if leaves_trace {
            self.server.tables.leases[client] = Some(Lease { left: 0, ended: true, ..lease });
        }
        self.make_durable_if_long(client, Flaw::LongReleaseNotDurable);
        lease.left > 0
    }

    fn release(&mut self, client: usize) -> Answer {
        self.server.tables.leave_queue(client);
        let held = self.end(client);
        self.admit(None);
        let forgotten = self.server.in_doubt() && !self.has(Flaw::ForgottenReleaseFails);
        if held || forgotten { Answer::Freed } else { Answer::NotHeld }
    }

    pub(super) fn force_release(&mut self) {
        self.durable = true;
        self.server.tables.forced = self.server.tables.fence;
        for client in 0..self.setting.clients.len() {
            self.end(client);
        }
        self.admit(None);
    }

    pub(super) fn check(&mut self, client: usize, grant: Grant) -> bool {
        let trusted = !self.server.in_doubt() || self.has(Flaw::CheckTrustsOldRow);
        self.server.checked[client] = self.server.tables.leases[client].is_some_and(|lease| {
            lease.grant == grant && !lease.ended && (trusted || lease.confirmed)
        });
        self.server.checked[client]
    }
}
