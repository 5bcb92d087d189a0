//! Process-wide state: the engine's thread, event loops, forks and exit. On Windows, a file in
//! `windows/` replaces the file of the same name.

pub(crate) mod background;
#[cfg_attr(windows, path = "windows/descriptor.rs")]
pub(crate) mod descriptor;
pub(crate) mod engine;
pub(crate) mod event_loop;
pub(crate) mod exit;
#[cfg_attr(windows, path = "windows/fork.rs")]
pub(crate) mod fork;
pub(crate) mod interrupt;
#[cfg(target_os = "linux")]
mod last_moment;
pub(crate) mod measuring;
pub(crate) mod oneshot;
pub(crate) mod per_process;
pub(crate) mod platform;
#[cfg_attr(windows, path = "windows/poller.rs")]
mod poller;
pub(crate) mod runtimes;
#[cfg_attr(windows, path = "windows/signals.rs")]
pub(crate) mod signals;
#[cfg(target_os = "linux")]
mod suspend;
#[cfg_attr(windows, path = "windows/system.rs")]
pub(crate) mod system;
pub(crate) mod threads;
