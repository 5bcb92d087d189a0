//! What is on the screen: the locks, the selection, and what the user is about to do.

use std::time::Instant;

use fencelock::Inspection;

use super::Subject;
use super::locks::{Known, Locks, Totals};
use super::looking::Report;

/// What has the keys, above the list or a lock's details.
#[derive(Debug)]
pub(super) enum Dialog {
    Filter,
    Help,
    /// Asks whether these holders are to lose the lock. Later looks don't change them.
    Release(Box<Inspection>),
}

pub(super) struct View {
    pub(super) server: String,
    pub(super) subject: Subject,
    pub(super) filter: String,
    pub(super) totals: Totals,
    /// What the last list has found of the server as a whole.
    pub(super) notes: Vec<String>,
    /// When the last list was begun.
    pub(super) listed: Option<Instant>,
    /// Why the last list has failed, and why the last look at the locks on the screen.
    list_failure: Option<String>,
    look_failure: Option<String>,
    /// What came of the user's last wish. It is shown until the next key.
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
    pub(super) fn new(server: String, subject: Subject) -> Self {
        Self {
            server,
            subject,
            filter: String::new(),
            totals: Totals::default(),
            notes: Vec::new(),
            listed: None,
            list_failure: None,
            look_failure: None,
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

    pub(super) fn note(&mut self, report: Report) {
        match report {
            Report::All(looks, conditions, at) => {
                self.locks.replace(looks, at, self.selected.as_deref());
                self.locks.set_keepers(&conditions.kept);
                self.notes = conditions.notes();
                (self.listed, self.list_failure) = (Some(at), None);
                self.arrange();
            }
            Report::Some(looks) => {
                self.locks.update(looks);
                self.locks.mend(&mut self.rows, self.subject.order, self.selected.as_deref());
            }
            Report::ListFailed(error) => return self.list_failure = Some(error.to_string()),
            Report::LookFailed(error) => return self.look_failure = Some(error.to_string()),
            Report::Forced(told) => return self.message = Some(told),
        }
        self.look_failure = None;
        self.totals = self.locks.totals();
    }

    pub(super) fn failure(&self) -> Option<&str> {
        self.list_failure.as_deref().or(self.look_failure.as_deref())
    }

    /// Filters and sorts anew.
    pub(super) fn arrange(&mut self) {
        self.rows = self.locks.rows(self.subject.order, &self.filter, self.selected.as_deref());
    }

    pub(super) fn row_count(&self) -> usize {
        self.rows.len()
    }

    pub(super) fn selected(&self) -> Option<&Known> {
        self.locks.at(self.locks.index_of(self.selected.as_ref()?)?)
    }

    pub(super) fn selected_row(&self) -> Option<usize> {
        let index = self.locks.index_of(self.selected.as_ref()?)?;
        self.rows.iter().position(|&row| row == index)
    }

    /// Moves the selection by so many rows. The first step down selects the first row.
    pub(super) fn step(&mut self, by: isize) {
        let row = match self.selected_row() {
            Some(row) => row.saturating_add_signed(by),
            None => 0_usize.saturating_add_signed(by.saturating_sub(1)),
        };
        let index = self.rows.get(row).or(self.rows.last());
        let known = index.and_then(|&index| self.locks.at(index));
        self.selected = known.map(|known| known.lock().name.clone());
    }

    pub(super) fn unselect(&mut self) {
        (self.selected, self.details) = (None, None);
        self.arrange();
    }

    /// Scrolls the list so that a screen of `page` rows has the selection.
    pub(super) fn scroll(&mut self, page: usize) {
        let row = self.selected_row().unwrap_or(0);
        let top = self.top.min(self.rows.len().saturating_sub(page));
        (self.top, self.page) = (top.max((row + 1).saturating_sub(page)).min(row), page);
    }

    pub(super) fn on_screen(&self) -> impl Iterator<Item = &Known> {
        self.rows.iter().skip(self.top).take(self.page).filter_map(|&index| self.locks.at(index))
    }

    /// The locks on the screen that need a look of their own: the list is late, or lacks their
    /// waiters.
    pub(super) fn in_sight(&self) -> Vec<String> {
        let is_due = |known: &&Known| {
            known.look.at.elapsed() > self.subject.interval * 3 / 2
                || known.lock().waiters > 0 && known.look.queue.is_none()
        };
        let shown: Vec<_> = match self.details {
            Some(_) => self.selected().into_iter().collect(),
            None => self.on_screen().collect(),
        };
        shown.into_iter().filter(is_due).map(|known| known.lock().name.clone()).collect()
    }
}
