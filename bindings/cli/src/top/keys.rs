//! What the keys do.

use fencelock::Inspection;
use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};

use super::view::{Dialog, View};
use crate::wording::NOBODY_HOLDS;

/// Each key, and what it does, for the help.
pub(super) const KEYS: [(&str, &str); 8] = [
    ("↑ ↓ j k", "select a lock; also PgUp, PgDn, Home, End"),
    ("Enter", "show its holders and waiters"),
    ("f", "free it: release it by force, after a question"),
    ("s", "sort by the next column"),
    ("/", "filter by a text in names and labels"),
    ("Esc", "go back: to the list, to no selection, to no filter"),
    ("?", "show this help"),
    ("q", "quit"),
];

/// An action that a key triggers outside the view.
pub(super) enum Action {
    Quit,
    Suspend,
    /// Release the lock of these holders by force.
    Release(Box<Inspection>),
}

pub(super) fn press(view: &mut View, key: KeyEvent) -> Option<Action> {
    let both = KeyModifiers::CONTROL | KeyModifiers::ALT;
    // Windows reports AltGr as both, and many keyboards need it for letters such as @.
    if key.modifiers.intersects(both) && !(cfg!(windows) && key.modifiers.contains(both)) {
        return match (key.modifiers, key.code) {
            (KeyModifiers::CONTROL, KeyCode::Char('c')) => Some(Action::Quit),
            (KeyModifiers::CONTROL, KeyCode::Char('z')) => Some(Action::Suspend),
            // Some terminals send this for Backspace.
            (KeyModifiers::CONTROL, KeyCode::Char('h')) => press(view, KeyCode::Backspace.into()),
            _ => None,
        };
    }
    view.message = None;
    match (view.dialog.take(), key.code) {
        (Some(Dialog::Release(shown)), KeyCode::Char('y' | 'Y')) => {
            view.message = Some("releasing …".to_owned());
            return Some(Action::Release(shown));
        }
        (Some(Dialog::Release(_) | Dialog::Help), _) => {}
        (Some(Dialog::Filter), code) => edit_filter(view, code),
        (None, code) => return command(view, code),
    }
    None
}

fn edit_filter(view: &mut View, code: KeyCode) {
    match code {
        KeyCode::Char(letter) => view.filter.push(letter),
        KeyCode::Backspace => drop(view.filter.pop()),
        KeyCode::Esc => view.filter.clear(),
        _ => {}
    }
    if !matches!(code, KeyCode::Enter | KeyCode::Esc) {
        view.dialog = Some(Dialog::Filter);
    }
    view.arrange();
}

fn command(view: &mut View, code: KeyCode) -> Option<Action> {
    let page = isize::try_from(view.page).unwrap_or(1);
    match code {
        KeyCode::Down | KeyCode::Char('j') => step(view, 1),
        KeyCode::Up | KeyCode::Char('k') => step(view, -1),
        KeyCode::PageDown => step(view, page),
        KeyCode::PageUp => step(view, -page),
        KeyCode::End => step(view, isize::MAX),
        KeyCode::Home => step(view, isize::MIN),
        KeyCode::Enter | KeyCode::Esc if view.details.is_some() => view.details = None,
        KeyCode::Enter => {
            view.step(0);
            view.details = view.selected().map(|_| 0);
        }
        KeyCode::Esc if view.selected().is_some() => view.unselect(),
        KeyCode::Esc if !view.filter.is_empty() => edit_filter(view, code),
        KeyCode::Esc | KeyCode::Char('q') => return Some(Action::Quit),
        KeyCode::Char('s') => {
            view.options.order = view.options.order.next();
            view.arrange();
        }
        KeyCode::Char('/') => {
            view.unselect();
            view.dialog = Some(Dialog::Filter);
        }
        KeyCode::Char('f') => ask_to_release(view),
        KeyCode::Char('?' | 'h') | KeyCode::F(1) => view.dialog = Some(Dialog::Help),
        _ => {}
    }
    None
}

fn step(view: &mut View, by: isize) {
    match &mut view.details {
        Some(scrolled) => *scrolled = scrolled.saturating_add_signed(by),
        None => view.step(by),
    }
}

fn ask_to_release(view: &mut View) {
    match view.selected().map(|tracked| tracked.lock().clone()) {
        None => view.message = Some("select a lock first, by ↓".to_owned()),
        Some(lock) if lock.holders.is_empty() => view.message = Some(NOBODY_HOLDS.to_owned()),
        Some(lock) => view.dialog = Some(Dialog::Release(Box::new(lock))),
    }
}
