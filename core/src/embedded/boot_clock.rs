//! Identifies the clock that this process measures leases on. All processes that share a store must
//! have the same clock, but a container may have its own (a time namespace). The identity is not
//! used to detect dead processes: a container may see a different boot id than its host, or none.
use std::fs;

/// The origin of the boot clock, as far as the system exposes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BootClock {
    /// The boot id, which changes at every boot.
    id: Option<String>,
    /// The offset of this container's clock from the machine's.
    offset: Option<String>,
}

impl BootClock {
    pub(super) fn read() -> Self {
        // Read `/proc` only on Linux. Other systems have one clock for all processes, and on
        // Windows any user could create that directory.
        if !cfg!(target_os = "linux") {
            return Self::from_files(None, None);
        }
        let id = fs::read_to_string("/proc/sys/kernel/random/boot_id");
        let offsets = fs::read_to_string("/proc/self/timens_offsets");
        // The file has the offsets for our children, which differ from ours if this process has
        // called `unshare`.
        let namespace = |name| fs::read_link(format!("/proc/self/ns/{name}")).ok();
        let are_ours = namespace("time") == namespace("time_for_children");
        Self::from_files(id.ok().as_deref(), offsets.ok().as_deref().filter(|_| are_ours))
    }

    /// Identifies the clock from the contents of `boot_id` and `timens_offsets`; `None` stands for a
    /// file that can't be read.
    pub(super) fn from_files(id: Option<&str>, offsets: Option<&str>) -> Self {
        let boot = |line: &str| {
            let mut words = line.split_whitespace();
            let ours = words.next() == Some("boottime");
            ours.then(|| words.collect::<Vec<_>>().join("."))
        };
        Self {
            id: id.map(|id| id.trim().to_owned()).filter(|id| !id.is_empty()),
            offset: offsets.and_then(|offsets| offsets.lines().find_map(boot)),
        }
    }

    /// The text that identifies this clock in a store; `None` if the boot id is not known.
    pub(super) fn text(&self) -> Option<String> {
        Some(format!("{} {}", self.id.as_ref()?, self.offset.as_deref().unwrap_or_default()))
    }

    /// Whether `text`, from a store, identifies a different clock within the same boot.
    pub(super) fn conflicts_with(&self, text: &str) -> bool {
        let Some((id, offset)) = text.split_once(' ') else { return false };
        let same_start = self.id.as_ref().is_none_or(|ours| ours == id);
        same_start && !offset.is_empty() && self.offset.as_ref().is_some_and(|ours| ours != offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn boot(id: &str, seconds: &str) -> BootClock {
        BootClock::from_files(Some(id), Some(&format!("monotonic 0 0\nboottime {seconds} 0\n")))
    }

    #[test]
    fn another_offset_conflicts_only_within_the_same_boot() {
        let here = boot("a", "0");
        let apart = |other: BootClock| here.conflicts_with(&other.text().unwrap());
        assert!(!apart(here.clone()));
        assert!(apart(boot("a", "7")));
        assert!(!apart(boot("b", "7")));
    }

    #[test]
    fn unreadable_clock_files_cause_no_conflict() {
        let known = boot("a", "0").text().unwrap();
        assert!(!BootClock::from_files(None, None).conflicts_with(&known), "no /proc");
        let hidden = BootClock::from_files(None, Some("boottime 0 0"));
        assert!(!hidden.conflicts_with(&known), "/proc with processes only");
        assert!(hidden.conflicts_with(&boot("a", "7").text().unwrap()));
        assert_eq!(hidden.text(), None, "it leaves what others have written");
    }

    #[test]
    fn the_boot_id_is_readable_and_stable() {
        assert_eq!(BootClock::read(), BootClock::read());
        assert!(!cfg!(target_os = "linux") || BootClock::read().text().is_some());
    }
}
