//! Cases that a real terminal and server can't produce on demand: every size, and overlapping
//! polls.

use std::time::Instant;

use fencelock::blocking::{Client, Lease};
use ratatui::Terminal;
use ratatui::backend::TestBackend;
use ratatui::crossterm::event::KeyCode;

use super::polling::{Report, Snapshot};
use super::view::View;
use super::{INTERVAL, SortOrder, ViewOptions, draw, keys};

fn view() -> View {
    let options =
        ViewOptions { pattern: "*".into(), limit: 9, order: SortOrder::For, interval: INTERVAL };
    View::new("memory:".into(), options)
}

fn take_snapshot(client: &Client, name: &str, at: Instant) -> Snapshot {
    Snapshot { lock: client.inspect(name).unwrap(), queue: None, at }
}

fn held(store: &str, names: [&str; 2]) -> (Client, [Lease; 2]) {
    let client = Client::connect(store).unwrap();
    let leases = names.map(|name| client.lock(name).label("注文").acquire().unwrap());
    (client, leases)
}

fn rows(view: &mut View) -> Vec<String> {
    view.scroll(9);
    view.on_screen().map(|tracked| tracked.lock().name.clone()).collect()
}

#[test]
fn everything_is_drawn_at_any_size() {
    let (client, _leases) = held("memory:sizes", ["a", "錠前"]);
    let (mut view, now) = (view(), Instant::now());
    view.apply_report(Report::Listing(
        vec![take_snapshot(&client, "a", now), take_snapshot(&client, "錠前", now)],
        Box::default(),
        now,
    ));
    view.apply_report(Report::RefreshFailed(client.inspect("").unwrap_err()));
    let letters = "?xfn/前".chars().map(KeyCode::Char);
    for code in [KeyCode::End, KeyCode::Enter, KeyCode::End].into_iter().chain(letters) {
        assert!(keys::press(&mut view, code.into()).is_none());
        for width in [0, 1, 2, 3, 5, 8, 31, 32, 56, 110] {
            for height in [0, 1, 2, 3, 7, 8, 20] {
                let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
                terminal.draw(|frame| draw::draw(frame, &mut view)).unwrap();
            }
        }
    }
}

#[test]
fn a_refresh_moves_no_row_and_a_stale_listing_does_not_undo_it() {
    let (client, [a, _b]) = held("memory:crossing", ["a", "b"]);
    let (mut view, now) = (view(), Instant::now());
    let list = |at| {
        // The holder of "b" is the younger one, however long this takes.
        let b = take_snapshot(&client, "b", at);
        Report::Listing(vec![take_snapshot(&client, "a", at), b], Box::default(), at)
    };
    view.apply_report(list(now));
    view.apply_report(Report::Refresh(vec![take_snapshot(&client, "a", now + INTERVAL * 60)]));
    assert_eq!(rows(&mut view), ["a", "b"]);

    let slow = list(now + INTERVAL * 61);
    a.release().unwrap();
    view.apply_report(Report::Refresh(vec![take_snapshot(&client, "a", now + INTERVAL * 62)]));
    view.apply_report(slow);
    assert_eq!(rows(&mut view), ["b"]);
}
