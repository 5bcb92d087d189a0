//! Planted bugs and dropped assumptions. A search has to find the rule that each of them breaks.

use super::rules::Rule::{
    self, FencesGrow, ForceLasts, LeaseKept, NoLostUpdate, NotStuck, OneHolder,
};
use super::search::{Report, search};
use super::setting::Setting;
use super::suite::{
    BOTH, CRASHES, FAIL_OVER, FORCE, LATE_READER, LINE, LONG_LEASE, LONG_LINE, SHARING, WRITERS,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flaw {
    NoPause,
    PauseTooShort,
    PauseForCallersTtl,
    PauseWithoutCallersTtl,
    EachUsePauses,
    TimelineIgnored,
    FirstMarkMissed,
    NoGrace,
    MarkNotDurable,
    MarkNeverRunsOut,
    LongerTtlUnmarked,
    RenewalWithoutMark,
    HandOffInPause,
    GrantConfirmedInPause,
    LapsedGrantConfirmed,
    LongGrantNotDurable,
    LongHandOffNotDurable,
    LongRenewalNotDurable,
    LongReclaimNotDurable,
    LongReleaseNotDurable,
    NoReclaim,
    ReclaimAfterPause,
    ReclaimRepeated,
    ReleaseForgetsConfirmed,
    ReclaimLeavesRival,
    ReclaimDisplacesConfirmed,
    ReclaimFearsOwnWriter,
    ForcedSharerReclaims,
    ForgottenReleaseFails,
    CheckTrustsOldRow,
    GrantPastWriter,
    FenceWithoutClock,
    DeadlineFromAnswer,
    DeadlineFromMessage,
    SplitBrain,
    HolderStaysAway,
    ClockFarBehind,
    MessageOvertaken,
}

/// A flaw, the setting that shows it, and the rule that it breaks.
#[derive(Clone, Copy, Debug)]
pub struct Control(Flaw, Setting, Rule);

impl Control {
    /// Names the flaw, the rule and the setting.
    pub fn name(&self) -> String {
        format!("{:?}_breaks_{:?}_with_{}", self.0, self.2, self.1.name.replace([' ', ','], "_"))
    }

    /// Searches for a path that breaks the rule.
    pub fn search(&self) -> Report {
        search(&self.1, Some(self.0), Some(self.2))
    }
}

/// The controls that each remove one part of the server's or the client's logic.
pub fn bugs() -> Vec<Control> {
    vec![
        Control(Flaw::NoPause, CRASHES, OneHolder),
        Control(Flaw::PauseTooShort, CRASHES, OneHolder),
        Control(Flaw::PauseForCallersTtl, CRASHES, OneHolder),
        Control(Flaw::PauseWithoutCallersTtl, FAIL_OVER, OneHolder),
        Control(Flaw::EachUsePauses, CRASHES, NotStuck),
        Control(Flaw::TimelineIgnored, FAIL_OVER, OneHolder),
        Control(Flaw::FirstMarkMissed, FAIL_OVER, OneHolder),
        Control(Flaw::NoGrace, CRASHES, OneHolder),
        Control(Flaw::MarkNotDurable, CRASHES, OneHolder),
        Control(Flaw::MarkNeverRunsOut, CRASHES, OneHolder),
        Control(Flaw::LongerTtlUnmarked, CRASHES, OneHolder),
        Control(Flaw::RenewalWithoutMark, CRASHES, OneHolder),
        Control(Flaw::HandOffInPause, LINE, OneHolder),
        Control(Flaw::GrantConfirmedInPause, FAIL_OVER, OneHolder),
        Control(Flaw::LapsedGrantConfirmed, CRASHES, FencesGrow),
        Control(Flaw::LongGrantNotDurable, LONG_LEASE, OneHolder),
        Control(Flaw::LongHandOffNotDurable, LONG_LINE, OneHolder),
        Control(Flaw::LongRenewalNotDurable, LONG_LEASE, OneHolder),
        Control(Flaw::LongReclaimNotDurable, BOTH, OneHolder),
        Control(Flaw::LongReleaseNotDurable, LONG_LEASE, NotStuck),
        Control(Flaw::NoReclaim, CRASHES, LeaseKept),
        Control(Flaw::ReclaimAfterPause, LATE_READER, NoLostUpdate),
        Control(Flaw::ReclaimRepeated, FAIL_OVER, LeaseKept),
        Control(Flaw::ReleaseForgetsConfirmed, FORCE, NoLostUpdate),
        Control(Flaw::ReclaimLeavesRival, SHARING, NoLostUpdate),
        Control(Flaw::ReclaimDisplacesConfirmed, FORCE, NoLostUpdate),
        Control(Flaw::ReclaimFearsOwnWriter, WRITERS, LeaseKept),
        Control(Flaw::ForcedSharerReclaims, FORCE, ForceLasts),
        Control(Flaw::ForgottenReleaseFails, CRASHES, LeaseKept),
        Control(Flaw::CheckTrustsOldRow, WRITERS, NoLostUpdate),
        Control(Flaw::GrantPastWriter, WRITERS, NoLostUpdate),
        Control(Flaw::FenceWithoutClock, CRASHES, FencesGrow),
        Control(Flaw::DeadlineFromAnswer, CRASHES, OneHolder),
        Control(Flaw::DeadlineFromMessage, CRASHES, OneHolder),
    ]
}

/// The controls that each drop one of the model's assumptions.
pub fn limits() -> Vec<Control> {
    vec![
        Control(Flaw::SplitBrain, FAIL_OVER, OneHolder),
        Control(Flaw::HolderStaysAway, FAIL_OVER, OneHolder),
        Control(Flaw::HolderStaysAway, BOTH, OneHolder),
        Control(Flaw::ClockFarBehind, FAIL_OVER, FencesGrow),
        Control(Flaw::MessageOvertaken, CRASHES, OneHolder),
    ]
}
