//! `fencelock`: locks for the shell, and a tool for operators.

mod arguments;
mod conditions;
mod doctor;
mod duration;
mod exit;
mod exporter;
mod exposition;
mod forcing;
mod lock_commands;
mod logging;
mod output;
mod run;
mod schema;
#[cfg_attr(windows, path = "windows/signal.rs")]
mod signal;
mod store;
mod top;
mod wording;

use std::io::{Write, stdout};
use std::path::Path;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::error::{ContextKind, ContextValue};
use clap::{Args, CommandFactory, Parser, Subcommand};
use fencelock::blocking::Client;
use fencelock::{ClientOptions, Error, ErrorKind};
use tracing::subscriber::NoSubscriber;

use crate::exit::Failure;
use crate::logging::Shown;

/// Distributed locks for the shell.
#[derive(Debug, Parser)]
#[command(name = "fencelock", version, max_term_width = 100)]
struct Program {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a command while holding a lock
    Run(run::Run),
    /// List the locks that clients hold or wait for
    Ls(lock_commands::Ls),
    /// Watch the busiest locks, their holders and their waiters
    Top(top::Top),
    /// Show the holders of a lock, and its waiters
    Show(lock_commands::Show),
    /// Release a lock by force, and hand it to the next waiter
    Release(lock_commands::Release),
    /// Check whether a server can keep fencelock's guarantees, and say how to fix it
    Doctor(doctor::Doctor),
    /// Serve the state of all locks to Prometheus
    Exporter(exporter::Exporter),
    /// Print the SQL that installs, migrates or repairs the schema in a PostgreSQL database
    PostgresSchema(schema::Schema),
    /// Print the completions for a shell
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Write the manual pages
    #[command(hide = true)]
    Man {
        /// The folder to write to
        folder: PathBuf,
    },
    /// Start a command, and end it if its `fencelock run` was killed
    #[command(name = run::PARENT_SUBCOMMAND, hide = true)]
    Parent { socket: i32 },
}

/// The help of `--url`. In a doc comment, rustdoc would demand brackets around the URL.
const URL_HELP: &str = "The server, such as redis://host:6379/0, postgres://user@host/database or \
    file:PATH. Other users can see a password here while the program starts, so prefer FENCELOCK_URL";

/// Where the locks are.
#[derive(Args, Debug)]
struct Server {
    #[arg(long, help = URL_HELP)]
    url: Option<String>,
    /// Log to standard error what happens to the lock
    #[arg(short, long)]
    verbose: bool,
    /// How long connecting, and each response of the server, may take
    #[arg(id = "server-timeout", long = "server-timeout", value_name = "TIME", value_parser = duration::parse_server_timeout, default_value = "5s")]
    timeout: Duration,
}

impl Server {
    /// Returns the URL. A store in memory is refused, as each call of this program would have its own.
    fn url(&self) -> Result<String, Error> {
        let url = fencelock::resolve_url(self.url.as_deref())?;
        if url.get(..7).is_some_and(|scheme| scheme.eq_ignore_ascii_case("memory:")) {
            return Err(Error::from_kind(ErrorKind::InvalidArgument).with_text(
                "only its own process sees the locks of memory:, so this command would exclude \
                 nobody; give a server, or for one host file:PATH",
            ));
        }
        Ok(url)
    }

    fn options(&self) -> ClientOptions {
        let timeout = self.timeout;
        ClientOptions::new().connect_timeout(timeout).response_timeout(timeout)
    }

    /// Connects, also to a server that can't keep a lock. Only an acquire fails there.
    fn connect(&self) -> Result<Client, Error> {
        match self.connect_within(None) {
            Err(error) if error.kind() == ErrorKind::Unsupported => self.connect_lazily(),
            connected => connected,
        }
    }

    /// As [`Self::connect`], but connects at the first use, so the server may be down for now.
    fn connect_lazily(&self) -> Result<Client, Error> {
        self.log(Shown::Trust);
        Client::lazy(&self.url()?, self.options())
    }

    /// Connects a read-only client, which neither creates nor migrates the store.
    fn observe(&self) -> Result<Client, Error> {
        self.log(Shown::Trust);
        Client::connect_with(&self.url()?, self.options().observer())
    }

    /// As [`Self::observe`], but connects at the first use, so the server may be down for now.
    fn observe_lazily(&self) -> Result<Client, Error> {
        self.log(Shown::Trust);
        Client::lazy(&self.url()?, self.options().observer())
    }

    /// Runs `step` with logging off. Otherwise a warning about the URL would appear twice: here,
    /// and from the client that does the command's work.
    fn quietly<T>(&self, step: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
        self.log(Shown::Trust);
        tracing::subscriber::with_default(NoSubscriber::new(), step)
    }

    /// Returns the server's name, as it appears in a client's messages.
    fn name(&self) -> Result<String, Error> {
        self.quietly(|| Ok(self.observe_lazily()?.server()))
    }

    /// Whether the URL names a `file:` store that does not exist yet.
    fn is_file_missing(&self) -> Result<bool, Error> {
        let is_file = self.url()?.starts_with("file:");
        Ok(is_file && store::missing_file(&self.name()?).is_some())
    }

    /// Rejects a store that no other client can use, as monitoring it would never show a problem.
    /// A missing file gets only a warning: a monitor may start before the first client.
    fn check_store(&self) -> Result<(), Failure> {
        let server = self.name()?;
        let (Some(path), Some(notice)) =
            (store::missing_file(&server), store::describe_missing(&server))
        else {
            return Ok(());
        };
        if !Path::new(path).parent().is_some_and(Path::is_dir) {
            let what = format!("the folder of {path} does not exist; check the URL, or create it");
            return Err(Failure::new(exit::USAGE, what));
        }
        output::print_notice(&notice);
        Ok(())
    }

    /// Starts the log, which shows everything with `--verbose`.
    fn log(&self, shown: Shown) {
        logging::start(if self.verbose { Shown::Everything } else { shown });
    }

    /// Connects within `limit`. A limit of zero applies only to the lock, and leaves the usual
    /// timeout.
    fn connect_within(&self, limit: Option<Duration>) -> Result<Client, Error> {
        self.log(Shown::Trust);
        let url = self.url()?;
        let limit = limit.filter(|limit| !limit.is_zero()).unwrap_or(self.timeout);
        let options = self.options().connect_timeout(limit.min(self.timeout));
        Client::connect_with(&url, options)
    }
}

/// Replaces clap's tip to put an unknown option behind `--`. For `run`, the option would then become
/// the lock's name, and its value the program to run.
fn correct_tip(error: &mut clap::Error) {
    let is_run = std::env::args_os().nth(1).is_some_and(|command| command == "run");
    if is_run && error.kind() == clap::error::ErrorKind::UnknownArgument {
        let tip = "--wait limits the wait for the lock (0 does not wait), and --ttl sets its expiry; \
                   the options of your program go after '--' and its name";
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
}

fn main() -> ExitCode {
    let program = match Program::try_parse() {
        Ok(program) => program,
        Err(mut error) => {
            correct_tip(&mut error);
            let code = if error.use_stderr() { exit::USAGE } else { 0 };
            let (text, hidden) = (error.to_string(), arguments::hide_urls(&error.to_string()));
            // If printing fails, there is nowhere to report that.
            let _ = if hidden == text {
                error.print()
            } else {
                writeln!(std::io::stderr(), "{hidden}\nGive a URL by FENCELOCK_URL or --url.")
            };
            return code.into();
        }
    };
    arguments::erase_urls();
    let done = match program.command {
        Command::Run(run) => run.execute(),
        Command::Ls(ls) => ls.execute(),
        Command::Top(top) => top.execute(),
        Command::Show(show) => show.execute(),
        Command::Release(release) => release.execute(),
        Command::Doctor(doctor) => doctor.execute(),
        Command::Exporter(exporter) => exporter.execute(),
        Command::PostgresSchema(schema) => Ok(schema.execute()),
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Program::command(), "fencelock", &mut script);
            // The reader may have closed the pipe, as `head` does.
            let _ = stdout().write_all(&script);
            Ok(0)
        }
        Command::Man { folder } => clap_mangen::generate_to(Program::command(), folder)
            .map(|()| 0)
            .map_err(|error| Failure::new(exit::USAGE, error.to_string())),
        Command::Parent { socket } => run::run_parent(socket),
    };
    let mut code = done.unwrap_or_else(Failure::report);
    if let Some(why) = output::print_failure().filter(|_| code == 0) {
        code =
            Failure::new(exit::WRITE_FAILED, format!("the output is incomplete: {why}")).report();
    }
    output::flush();
    code.into()
}
