//! How the clients of a search are connected.

use std::sync::Arc;

use crate::context::{Bug, Rule, Seen};
use crate::search::{Report, search};
use crate::setting::Setting;
use crate::trace::{Story, path, story};
use crate::walk::walk;

/// How the clients of a search are connected. Both kinds run the same decision logic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Clients {
    /// Each caller sends its first attempt and its release on its own connection, as in the engine.
    Native,
    /// All requests use one connection, as in the portable client.
    Portable,
}

impl Clients {
    /// Both kinds of client.
    pub const ALL: [Self; 2] = [Self::Native, Self::Portable];

    /// Whether this kind of client supports the setting.
    pub(crate) fn supports(self, setting: &Setting) -> bool {
        self == Self::Native || !setting.own_listeners
    }

    /// Whether this kind of client can produce the observation.
    pub fn show(self, what: Seen) -> bool {
        self == Self::Native || what != Seen::ListenerLost
    }

    fn of(self, setting: &Arc<Setting>) -> Arc<Setting> {
        Arc::new(Setting { clients: self, ..Setting::clone(setting) })
    }

    pub(crate) fn search(
        self,
        setting: &Arc<Setting>,
        bug: Option<Bug>,
        disabled_rule: Option<Rule>,
        enough: usize,
    ) -> Report {
        search(&self.of(setting), bug, disabled_rule, enough)
    }

    pub(crate) fn walk(self, setting: &Arc<Setting>, seed: u64, paths: u64) -> Report {
        walk(&self.of(setting), seed, paths)
    }

    pub(crate) fn replay(self, setting: &Arc<Setting>, words: &str) -> Result<Story, String> {
        let setting = self.of(setting);
        Ok(story(&setting, None, &path(&setting, None, words)?, None, None))
    }
}
