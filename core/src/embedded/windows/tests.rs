//! The store on Windows, with several processes: a test starts itself again for each of them.

use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use super::grant_socket;
use super::system::OpenedProcess;
use crate::blocking::{Client, Lock};
use crate::{ErrorKind, LossReason};

const URL: &str = "FENCELOCK_TEST_STORE";
/// With this TTL, a waiter polls the store at most every 9 s, and a holder renews even less often.
const TTL: Duration = Duration::from_secs(600);
/// Anything that happens within this time must be due to a notification, and not to a poll.
const PROMPT: Duration = Duration::from_secs(6);
const TIMEOUT: Duration = Duration::from_secs(120);

/// A directory of the test's own, removed with all that is in it.
struct Folder(PathBuf);

impl Folder {
    fn new() -> Self {
        let name = format!("fl é 鍵 {}", crate::base::token::client_id().unwrap());
        let path = env::temp_dir().join(name);
        fs::create_dir_all(&path).unwrap();
        Self(path)
    }

    fn url_of(&self, name: &str) -> String {
        format!(r"file:{}\{name}", self.0.display())
    }

    fn url(&self) -> String {
        self.url_of("locks.db")
    }

    fn client(&self) -> Client {
        Client::connect(&self.url()).unwrap()
    }

    fn sql(&self, text: &str) {
        rusqlite::Connection::open(self.0.join("locks.db")).unwrap().execute_batch(text).unwrap();
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn lock(client: &Client) -> Lock {
    client.lock("x").ttl(TTL)
}

/// A child process that runs the commands it is sent. It is killed when this is dropped.
struct ChildProcess {
    child: Child,
    replies: mpsc::Receiver<String>,
}

impl ChildProcess {
    fn start(url: &str) -> Self {
        let mut program = Command::new(env::current_exe().unwrap());
        program.args([thread::current().name().unwrap(), "--exact", "--nocapture"]).env(URL, url);
        program.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut child = program.spawn().unwrap();
        let lines = BufReader::new(child.stderr.take().unwrap()).lines();
        let (sender, replies) = mpsc::channel();
        thread::spawn(move || lines.map_while(Result::ok).try_for_each(|line| sender.send(line)));
        let other = Self { child, replies };
        other.read_reply(TIMEOUT);
        other
    }

    /// Starts a process that holds the lock, and returns its fence, too.
    fn holding(url: &str) -> (Self, u64) {
        let mut other = Self::start(url);
        other.command("acquire");
        let fence = other.read_reply(TIMEOUT);
        (other, fence)
    }

    fn command(&mut self, command: &str) {
        writeln!(self.child.stdin.as_mut().unwrap(), "{command}").unwrap();
    }

    /// Makes the process join the queue, and waits until the queue has `number` waiters.
    fn queue(&mut self, observer: &Client, number: u64) {
        self.command("acquire");
        let end = Instant::now() + TIMEOUT;
        while observer.inspect("x").unwrap().waiters != number {
            assert!(Instant::now() < end, "waiter {number} did not come");
            thread::sleep(Duration::from_millis(5));
        }
    }

    #[track_caller]
    fn read_reply(&self, within: Duration) -> u64 {
        let line = self.replies.recv_timeout(within).unwrap();
        let rest = || self.replies.recv_timeout(PROMPT).unwrap_or_default();
        line.parse().unwrap_or_else(|_| panic!("{line} {} {}", rest(), rest()))
    }

    /// Kills the process. Its pid stays taken, as we keep it open.
    fn kill(&mut self) {
        let _ = self.child.kill();
        self.child.wait().unwrap();
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Runs the parent's commands and returns true, if this process was started as an [`ChildProcess`].
fn run_if_child() -> bool {
    let Ok(url) = env::var(URL) else { return false };
    let (client, mut lease) = (Client::connect(&url).unwrap(), None);
    eprintln!("0");
    for command in std::io::stdin().lines().map_while(Result::ok) {
        match command.split_once(' ').unwrap_or((&command, "")) {
            ("acquire", _) => {
                eprintln!("{}", lease.insert(lock(&client).acquire().unwrap()).fence());
            }
            ("release", _) => lease.take().unwrap().release().unwrap(),
            ("force", _) => assert!(client.force_release("x").unwrap()),
            (_, path) => eprintln!("{}", count(&client, path)),
        }
    }
    true
}

/// Adds 1 to the number in a file, 100 times, each under the lock and under a higher fence.
fn count(client: &Client, path: &str) -> u64 {
    for _ in 0..100 {
        let lease = lock(client).acquire().unwrap();
        let text = fs::read_to_string(path).unwrap();
        let (count, fence) = text.split_once(' ').unwrap();
        assert!(lease.fence() > fence.parse().unwrap());
        fs::write(path, format!("{} {}", count.parse::<u32>().unwrap() + 1, lease.fence()))
            .unwrap();
        lease.release().unwrap();
    }
    0
}

#[test]
fn processes_exclude_each_other_and_their_fences_grow() {
    if run_if_child() {
        return;
    }
    let folder = Folder::new();
    let counter = folder.0.join("counter");
    fs::write(&counter, "0 0").unwrap();
    let mut others = [(); 3].map(|()| ChildProcess::start(&folder.url()));
    for other in &mut others {
        other.command(&format!("count {}", counter.display()));
    }
    for other in &others {
        other.read_reply(TIMEOUT);
    }
    assert!(fs::read_to_string(counter).unwrap().starts_with("300 "));
}

#[test]
fn the_lock_is_handed_over_at_once_in_order_and_past_a_dead_waiter() {
    if run_if_child() {
        return;
    }
    let folder = Folder::new();
    let client = folder.client();
    let [mut first, mut dead, mut last] = [(); 3].map(|()| ChildProcess::start(&folder.url()));
    let lease = lock(&client).acquire().unwrap();
    first.queue(&client, 1);
    dead.queue(&client, 2);
    last.queue(&client, 3);
    lease.release().unwrap();
    let fence = first.read_reply(PROMPT);
    assert!(fence > lease.fence());
    dead.kill();
    assert!(last.replies.try_recv().is_err(), "the lock is still held");
    first.command("release");
    assert!(last.read_reply(PROMPT) > fence);
}

#[test]
fn a_killed_holder_is_noticed_at_once() {
    if run_if_child() {
        return;
    }
    let folder = Folder::new();
    let ((mut holder, fence), client) = (ChildProcess::holding(&folder.url()), folder.client());
    let mut waiter = ChildProcess::start(&folder.url());
    waiter.queue(&client, 1);
    assert!(waiter.replies.recv_timeout(Duration::from_millis(300)).is_err(), "the holder lives");
    holder.kill();
    assert!(waiter.read_reply(PROMPT) > fence);
}

#[test]
fn a_holder_is_notified_of_a_release_by_force() {
    if run_if_child() {
        return;
    }
    let folder = Folder::new();
    let (client, (notify, loss)) = (folder.client(), mpsc::channel());
    let lease = lock(&client).acquire().unwrap();
    lease.on_lost(move |reason| notify.send(reason).unwrap());
    let mut other = ChildProcess::start(&folder.url());
    other.command("force");
    assert_eq!(loss.recv_timeout(PROMPT), Ok(LossReason::Refused));
}

/// After a restart the lease seems to last for weeks, and another process has its holder's pid.
#[test]
fn a_restart_frees_the_lock_and_fences_go_on_though_the_pid_is_used_again() {
    if run_if_child() {
        return;
    }
    let pid = std::process::id().cast_signed();
    let started = OpenedProcess::open(pid).unwrap().started().unwrap();
    for (started, is_free) in [(started - 1, true), (started, false)] {
        let folder = Folder::new();
        let (_, fence) = ChildProcess::holding(&folder.url());
        let name = format!("{pid}.{started}.0.before.3");
        fs::write(folder.0.join(format!(r"locks.db.d\{name}.alive")), "").unwrap();
        folder.sql(&format!(
            "UPDATE lock SET until = until + 1e15, fence = fence + 1e12, process = '{name}'"
        ));
        let client = folder.client();
        let next = lock(&client).try_acquire().unwrap();
        assert_eq!(next.is_some(), is_free, "a process that runs keeps its lock");
        assert!(next.is_none_or(|next| next.fence() > fence + 1_000_000_000_000));
    }
}

#[test]
fn every_name_of_a_file_leads_to_the_same_locks() {
    if run_if_child() {
        return;
    }
    let folder = Folder::new();
    let _holder = ChildProcess::holding(&folder.url());
    fs::create_dir(folder.0.join("below")).unwrap();
    let as_url = folder.0.to_str().unwrap().replace('\\', "/").replace(' ', "%20");
    for url in [
        folder.url(),
        folder.url().to_uppercase(),
        folder.url_of(r"below\..\locks.db"),
        folder.url_of("locks.db."),
        format!("file:///{as_url}/locks.db"),
    ] {
        let client = Client::connect(&url).unwrap();
        assert!(lock(&client).try_acquire().unwrap().is_none(), "{url}");
    }
    assert!(fs::remove_file(folder.0.join("locks.db")).is_err(), "it is in use");
}

#[test]
fn the_log_of_a_deleted_store_is_not_read_into_a_new_one() {
    if run_if_child() {
        return;
    }
    let folder = Folder::new();
    let mut holder = ChildProcess::holding(&folder.url()).0;
    folder.sql("UPDATE lock SET process = ''");
    holder.kill();
    assert!(fs::metadata(folder.0.join("locks.db-wal")).unwrap().len() > 0);
    fs::remove_file(folder.0.join("locks.db")).unwrap();
    let client = folder.client();
    assert!(lock(&client).try_acquire().unwrap().is_some());
}

#[test]
fn a_closed_client_leaves_nothing_open() {
    let folder = Folder::new();
    let client = folder.client();
    lock(&client).acquire().unwrap().release().unwrap();
    let ours = fs::read_dir(folder.0.join("locks.db.d")).unwrap().next().unwrap().unwrap().path();
    let mailslot = grant_socket::address(ours.file_stem().unwrap().to_str().unwrap());
    let has_mailslot = || fs::OpenOptions::new().write(true).open(&mailslot).is_ok();
    assert!(has_mailslot());
    client.close();
    drop(client);
    let end = Instant::now() + TIMEOUT;
    while has_mailslot() || fs::remove_dir_all(&folder.0).is_err() {
        assert!(Instant::now() < end, "the mailslot or a file is still open");
        thread::sleep(Duration::from_millis(5));
    }
}

#[test]
fn memory_stores_are_separated_by_name() {
    let [a, b, same] =
        ["memory:a", "memory:b", "memory:a"].map(|url| Client::connect(url).unwrap());
    let _lease = lock(&a).acquire().unwrap();
    assert!(lock(&b).try_acquire().unwrap().is_some());
    assert!(lock(&same).try_acquire().unwrap().is_none());
}

#[test]
fn the_default_store_is_in_the_profile() {
    let client = Client::lazy("file:", crate::ClientOptions::default()).unwrap();
    let profile = env::var("USERPROFILE").unwrap();
    assert_eq!(client.server(), format!(r"file:{profile}\.local\state\fencelock\locks.db"));
}

#[test]
fn unusable_store_paths_are_rejected() {
    let folder = Folder::new();
    fs::create_dir(folder.0.join("folder")).unwrap();
    fs::write(folder.0.join("text"), "this is a text, and no store".repeat(100)).unwrap();
    fs::write(folder.0.join("one"), "").unwrap();
    fs::hard_link(folder.0.join("one"), folder.0.join("two")).unwrap();
    for (name, kind) in [
        (r"missing\locks.db", ErrorKind::InvalidArgument),
        ("folder", ErrorKind::InvalidArgument),
        ("two", ErrorKind::InvalidArgument),
        ("NUL", ErrorKind::InvalidArgument),
        (&"long".repeat(60), ErrorKind::InvalidArgument),
        ("text", ErrorKind::Backend),
        ("locks.db?mode=group", ErrorKind::Unsupported),
    ] {
        assert_eq!(Client::connect(&folder.url_of(name)).unwrap_err().kind(), kind, "{name}");
    }
}
