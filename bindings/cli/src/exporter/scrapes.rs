//! Gives each scrape a fresh page. One thread surveys the server, and overlapping scrapes share a
//! survey.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use super::page::page;
use super::survey::Surveyor;
use crate::output::print_notice;

/// The channel on which a scrape receives its page.
type PageRequest = Sender<Arc<str>>;

#[derive(Clone, Debug)]
pub(super) struct Scrapes {
    requests: Sender<PageRequest>,
    /// The server's URL without its password.
    server: Arc<str>,
}

impl Scrapes {
    pub(super) fn start(surveyor: Surveyor) -> io::Result<Self> {
        let (requests, inbox) = channel();
        let server = surveyor.client.server().into();
        thread::Builder::new().spawn(move || serve_requests(surveyor, &inbox))?;
        Ok(Self { requests, server })
    }

    /// Returns the page of the running survey, or of a new one. After `limit`, it reports the
    /// server as down.
    pub(super) fn page(&self, limit: Duration) -> Arc<str> {
        let (request, response) = channel();
        // If the send fails, the sender is dropped, which ends the wait below.
        let _ = self.requests.send(request);
        response.recv_timeout(limit).unwrap_or_else(|_| {
            print_notice(&format!(
                "the server has not listed its locks within {limit:.1?}; if it has very many, \
                 raise scrape_timeout"
            ));
            page(&self.server, None, limit).into()
        })
    }
}

fn serve_requests(mut surveyor: Surveyor, inbox: &Receiver<PageRequest>) {
    let server = surveyor.client.server();
    // Log only when the kind of error changes, and not for each scrape.
    let mut last_error = None;
    for first in inbox {
        let begun = Instant::now();
        let survey = surveyor.survey();
        let now = survey.as_ref().err().map(fencelock::Error::kind);
        match &survey {
            _ if now == last_error => {}
            Ok(_) => print_notice(&format!("{server} answers again")),
            Err(error) => print_notice(&error.to_string()),
        }
        last_error = now;
        let text: Arc<str> = page(&server, survey.as_ref().ok(), begun.elapsed()).into();
        // Collect all requests before responding: a scrape that follows a response needs a new
        // survey.
        for request in inbox.try_iter().chain([first]).collect::<Vec<_>>() {
            // The scrape may have timed out.
            let _ = request.send(text.clone());
        }
    }
}
