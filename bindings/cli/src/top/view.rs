//! The state of the screen: the locks, the selection, and the open dialog.

use std::time::Instant;

use fencelock::Inspection;

use super::ViewOptions;
use super::locks::{Locks, Totals, TrackedLock};
use super::polling::Report;

/// A dialog that captures the keyboard, on top of the list or a lock's details.
#[derive(Debug)]
pub(super) enum Dialog {
    Filter,
    Help,
    /// Confirms a release by force of these holders. Later snapshots don't change them.
    Release(Box<Inspection>),
}

pub(super) struct View {
    pub(super) server: String,
    pub(super) options: ViewOptions,
    pub(super) filter: String,
    pub(super) totals: Totals,
    /// The server-wide conditions that the last listing found.
    pub(super) notes: Vec<String>,
    /// When the last listing began.
    pub(super) listed: Option<Instant>,
    /// The error of the last listing, and that of the last refresh of the locks on the screen.
    list_failure: Option<String>,
    refresh_failure: Option<String>,
    /// The result of the user's last action. It is shown until the next key press.
    pub(super) message: Option<String>,
    pub(super) dialog: Option<Dialog>,
    /// How far the selected lock's details are scrolled; `None` while the list is shown.
    pub(super) details: Option<usize>,
    locks: Locks,
    /// The indexes of the locks in the list, from top to bottom.
    rows: Vec<usize>,
    /// The name of the selected lock. Without one, the list stays at its top.
    selected: Option<String>,
    /// The first row on the screen, and how many fit there.
    top: usize,
    pub(super) page: usize,
}

impl View {
    pub(super) fn new(server: String, options: ViewOptions) -> Self {
        Self {
            server,
            options,
            filter: String::new(),
            totals: Totals::default(),
            notes: Vec::new(),
            listed: None,
            list_failure: None,
            refresh_failure: None,
            message: None,
            dialog: None,
            details: None,
            locks: Locks::new(),
            rows: Vec::new(),
            selected: None,
            top: 0,
            page: 0,
        }
    }

    pub(super) fn apply_report(&mut self, report: Report) {
        match report {
            Report::Listing(snapshots, conditions, at) => {
                self.locks.replace(snapshots, at, self.selected.as_deref());
                self.locks.set_keepers(&conditions.kept);
                self.notes = conditions.notes();
                (self.listed, self.list_failure) = (Some(at), None);
                self.arrange();
            }
            Report::Refresh(snapshots) => {
                self.locks.update(snapshots);
                self.locks.refresh_rows(
                    &mut self.rows,
                    self.options.order,
                    self.selected.as_deref(),
                );
            }
            Report::ListFailed(error) => return self.list_failure = Some(error.to_string()),
            Report::RefreshFailed(error) => return self.refresh_failure = Some(error.to_string()),
            Report::ReleaseResult(message) => return self.message = Some(message),
        }
        self.refresh_failure = None;
        self.totals = self.locks.totals();
    }

    pub(super) fn failure(&self) -> Option<&str> {
        self.list_failure.as_deref().or(self.refresh_failure.as_deref())
    }

    /// Rebuilds the rows with the current filter and order.
    pub(super) fn arrange(&mut self) {
        self.rows = self.locks.rows(self.options.order, &self.filter, self.selected.as_deref());
    }

    pub(super) fn row_count(&self) -> usize {
        self.rows.len()
    }

    pub(super) fn selected(&self) -> Option<&TrackedLock> {
        self.locks.at(self.locks.index_of(self.selected.as_ref()?)?)
    }

    pub(super) fn selected_row(&self) -> Option<usize> {
        let index = self.locks.index_of(self.selected.as_ref()?)?;
        self.rows.iter().position(|&row| row == index)
    }

    /// Moves the selection by `by` rows. The first step down selects the first row.
    pub(super) fn step(&mut self, by: isize) {
        let row = match self.selected_row() {
            Some(row) => row.saturating_add_signed(by),
            None => 0_usize.saturating_add_signed(by.saturating_sub(1)),
        };
        let index = self.rows.get(row).or(self.rows.last());
        let tracked = index.and_then(|&index| self.locks.at(index));
        self.selected = tracked.map(|tracked| tracked.lock().name.clone());
    }

    pub(super) fn unselect(&mut self) {
        (self.selected, self.details) = (None, None);
        self.arrange();
    }

    /// Scrolls the list so that the selection is visible on a screen of `page` rows.
    pub(super) fn scroll(&mut self, page: usize) {
        let row = self.selected_row().unwrap_or(0);
        let top = self.top.min(self.rows.len().saturating_sub(page));
        (self.top, self.page) = (top.max((row + 1).saturating_sub(page)).min(row), page);
    }

    pub(super) fn on_screen(&self) -> impl Iterator<Item = &TrackedLock> {
        self.rows.iter().skip(self.top).take(self.page).filter_map(|&index| self.locks.at(index))
    }

    /// Returns the locks on the screen that need a refresh: their snapshot is stale, or lacks their
    /// waiters.
    pub(super) fn stale_names(&self) -> Vec<String> {
        let is_due = |tracked: &&TrackedLock| {
            tracked.snapshot.at.elapsed() > self.options.interval * 3 / 2
                || tracked.lock().waiters > 0 && tracked.snapshot.queue.is_none()
        };
        let shown: Vec<_> = match self.details {
            Some(_) => self.selected().into_iter().collect(),
            None => self.on_screen().collect(),
        };
        shown.into_iter().filter(is_due).map(|tracked| tracked.lock().name.clone()).collect()
    }
}
