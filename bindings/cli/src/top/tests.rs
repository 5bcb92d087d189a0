//! What a terminal and a server can't be made to do on cue: each size, and looks that cross.

use std::time::Instant;

use fencelock::blocking::{Client, Lease};
use ratatui::Terminal;
use ratatui::backend::TestBackend;
use ratatui::crossterm::event::KeyCode;

use super::looking::{Look, Report};
use super::view::View;
use super::{INTERVAL, Order, Subject, draw, keys};

fn view() -> View {
    let subject = Subject { pattern: "*".into(), limit: 9, order: Order::For, interval: INTERVAL };
    View::new("memory:".into(), subject)
}

fn look(client: &Client, name: &str, at: Instant) -> Look {
    Look { lock: client.inspect(name).unwrap(), queue: None, at }
}

fn held(store: &str, names: [&str; 2]) -> (Client, [Lease; 2]) {
    let client = Client::connect(store).unwrap();
    let leases = names.map(|name| client.lock(name).label("注文").acquire().unwrap());
    (client, leases)
}

fn rows(view: &mut View) -> Vec<String> {
    view.scroll(9);
    view.on_screen().map(|known| known.lock().name.clone()).collect()
}

#[test]
fn everything_is_drawn_at_any_size() {
    let (client, _leases) = held("memory:sizes", ["a", "錠前"]);
    let (mut view, now) = (view(), Instant::now());
    view.note(Report::All(
        vec![look(&client, "a", now), look(&client, "錠前", now)],
        Box::default(),
        now,
    ));
    view.note(Report::LookFailed(client.inspect("").unwrap_err()));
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
fn a_fresh_look_moves_no_row_and_a_slow_list_does_not_undo_it() {
    let (client, [a, _b]) = held("memory:crossing", ["a", "b"]);
    let (mut view, now) = (view(), Instant::now());
    let list = |at| {
        // The holder of "b" is the younger one, however long this takes.
        let b = look(&client, "b", at);
        Report::All(vec![look(&client, "a", at), b], Box::default(), at)
    };
    view.note(list(now));
    view.note(Report::Some(vec![look(&client, "a", now + INTERVAL * 60)]));
    assert_eq!(rows(&mut view), ["a", "b"]);

    let slow = list(now + INTERVAL * 61);
    a.release().unwrap();
    view.note(Report::Some(vec![look(&client, "a", now + INTERVAL * 62)]));
    view.note(slow);
    assert_eq!(rows(&mut view), ["b"]);
}
