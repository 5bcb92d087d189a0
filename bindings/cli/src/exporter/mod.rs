//! `fencelock exporter`: serves the state of all locks on a server to Prometheus.

mod groups;
mod http;
mod page;
mod scrapes;
mod survey;

use std::collections::HashMap;
use std::net::{SocketAddr, TcpListener};
use std::thread;
use std::time::Duration;

use clap::Args;

use self::groups::{Groups, Rule};
use self::scrapes::Scrapes;
use self::survey::Surveyor;
use crate::exit::{Failure, INTERNAL_FAILURE, USAGE};
use crate::output::print;
use crate::signal::{SIGINT, SIGTERM, Signals};
use crate::{Server, duration};

/// The options of `fencelock exporter`.
#[derive(Args, Debug)]
#[command(after_help = "Example: fencelock exporter --group 'orders=order-*'")]
pub(crate) struct Exporter {
    /// The IP address and port to serve /metrics on; port 0 takes a free one. Everybody who can
    /// connect can read the names of locks
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:9736", value_parser = address)]
    listen: SocketAddr,
    /// Count locks of such a name as a group: * stands for any text, ? for one letter. The first
    /// match counts, and other locks are in the group "default"
    #[arg(long, value_name = "NAME=PATTERN", value_parser = Rule::parse)]
    group: Vec<Rule>,
    /// How many locks of a group get series of their own, for each of: longest wait, oldest holder,
    /// longest queue
    #[arg(long, value_name = "COUNT", default_value_t = 10, value_parser = clap::value_parser!(u16).range(..=1000))]
    top: u16,
    /// How long a wait, a hold or a queue of two must have lasted until its lock gets series of its
    /// own
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = duration::parse)]
    top_after: Duration,
    #[command(flatten)]
    server: Server,
}

fn address(text: &str) -> Result<SocketAddr, &'static str> {
    text.parse().map_err(|_| "write an IP address and a port, such as 0.0.0.0:9736 or [::1]:9736")
}

impl Exporter {
    pub(crate) fn execute(self) -> Result<u8, Failure> {
        let internal = |error: std::io::Error| Failure::new(INTERNAL_FAILURE, error.to_string());
        let mut signals = Signals::new([SIGINT, SIGTERM]).map_err(internal)?;
        self.server.check_store()?;
        let client = self.server.observe_lazily()?;
        let listener = TcpListener::bind(self.listen).map_err(|error| {
            let what = format!("can't listen on {}: {error}; give another --listen", self.listen);
            Failure::new(USAGE, what)
        })?;
        let address = listener.local_addr().map_err(internal)?;
        let surveyor = Surveyor {
            client: client.clone(),
            groups: Groups::new(self.group),
            top: self.top.into(),
            top_after: self.top_after,
            queued_since: HashMap::new(),
        };
        let scrapes = Scrapes::start(surveyor).map_err(internal)?;
        thread::Builder::new().spawn(move || http::serve(&listener, &scrapes)).map_err(internal)?;
        print(&format!("http://{address}/metrics"));
        signals.forever().next();
        client.close_within(Duration::from_secs(1));
        Ok(0)
    }
}
