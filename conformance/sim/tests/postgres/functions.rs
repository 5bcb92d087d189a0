//! Runs seeded random calls on the SQL functions and on their restatement. With one clock for both,
//! the results, the notifications, the waits for the disk and all rows must be equal.

use std::collections::BTreeSet;
use std::rc::Rc;

use fencelock::model::postgres::Message;
use fencelock_sim::postgres::{Abort, Commit, Database, Tables};
use fencelock_sim::rng::Rng;
use fencelock_testserver::report::number_from_env;
use fencelock_testserver::{Session, TestPostgres};

use super::{Connection, parse, start_server};

const START: i64 = 1_800_000_000_000_000;
const STEPS: usize = 400;
/// Results are compared after each step. Comparing all rows takes longer than a step.
const STEPS_PER_DUMP: usize = 4;
const NAMES: [&str; 2] = ["a", "b"];
/// The locks of sets, in their order. Those that only sets use are often free.
const SET_NAMES: [&str; 5] = ["0", "1", "a", "b", "c"];
/// The statements that clients send for sets.
const SETS: [(&str, &str); 4] = [
    (
        "acquire_set",
        "SELECT fencelock.acquire_set($1, $2, $3, $4, $5, $6, $7), \
        (SELECT due - fencelock.clock() NOT BETWEEN 0 AND 3600000000 FROM fencelock.tidying)",
    ),
    ("release_set", "SELECT fencelock.release_set($1, $2, $3)"),
    ("reclaim_set", include_str!("../../../../core/src/protocol/postgres/sql/reclaim_set.sql")),
    ("extend_set", include_str!("../../../../core/src/protocol/postgres/sql/extend_set.sql")),
];
/// The client id of each session. The last session polls, and the others listen.
const CLIENTS: [&str; 3] = ["c0", "c1", "c2"];
const LOGGED_TABLES: [&str; 6] = ["lock", "sharer", "waiter", "client", "used", "tidying"];

/// The lines of [`Database::dump`].
const DUMP: &str = "
    SELECT concat_ws(' ', 'lock', name, fence, coalesce(token, '-'), until, ttl, label, waiting, head,
        last, sharing, low, reading::text, forced, confirmed) FROM fencelock.lock ORDER BY name;
    SELECT concat_ws(' ', 'sharer', name, fence, token, slot, until, ttl, label, confirmed)
        FROM fencelock.sharer ORDER BY name, fence;
    SELECT concat_ws(' ', 'waiter', name, ticket, token, ttl, client, label)
        FROM fencelock.waiter ORDER BY name, ticket, token;
    SELECT concat_ws(' ', 'client', id, heard, push::text) FROM fencelock.client ORDER BY id;
    SELECT concat_ws(' ', 'used', until, longest, timeline) FROM fencelock.used;
    SELECT concat_ws(' ', 'tidying', due, floor) FROM fencelock.tidying;
    SELECT concat_ws(' ', 'boot', opens, marked, longest) FROM fencelock.boot";

/// What a client knows about one of its acquires.
#[derive(Clone)]
struct Claim {
    name: &'static str,
    token: String,
    ttl: i64,
    fence: i64,
    slot: i64,
    ticket: i64,
}

/// Both databases, and the state of the random workload.
struct Pair {
    fake: Database,
    /// The state to which the next crash returns. The real server has it in the schema `saved`.
    saved: Rc<Tables>,
    clients: Vec<Connection>,
    control: Session,
    application: Session,
    now: i64,
    rng: Rng,
    /// Decides on adoptions, beside the other steps.
    adoptions: Rng,
    /// Whether the current seed also acquires sets.
    has_sets: bool,
    /// The claims of the last set.
    set: Vec<Claim>,
    /// The suffixes of the tokens that the current seed uses.
    modes: &'static [&'static str],
    claims: Vec<Claim>,
    /// The steps of the current seed, for a failure's message.
    log: Vec<String>,
    /// The kinds of results so far.
    seen: BTreeSet<String>,
}

fn frame(kind: &[u8], body: &str) -> Vec<u8> {
    let length = u32::try_from(body.len() + 4).expect("the message is short");
    [kind, &length.to_be_bytes(), body.as_bytes()].concat()
}

/// Sends a message, and reads the response with the notifications before its end.
fn exchange(connection: &mut Connection, message: &[u8]) -> Result<Commit, String> {
    connection.write(message);
    let (mut rows, mut notifications, mut error) = (Vec::new(), Vec::new(), None);
    loop {
        let bytes = connection.read_message();
        match parse(&bytes).0 {
            Message::Row(row) => rows.push(row),
            Message::Notification(text) => {
                let channel = &bytes[9..bytes.len() - text.len() - 2];
                notifications.push((String::from_utf8_lossy(channel).into_owned(), text));
            }
            Message::Error(refusal) => error = Some(refusal.code),
            Message::Ready => {
                let commit = Commit { rows, notifications, is_durable: false };
                return error.map_or(Ok(commit), Err);
            }
            _ => {}
        }
    }
}

fn query(connection: &mut Connection, sql: &str) -> Result<Commit, String> {
    exchange(connection, &frame(b"Q", &format!("{sql}\0")))
}

fn array<T: ToString>(claims: &[Claim], item: impl Fn(&Claim) -> T) -> String {
    let items: Vec<_> = claims.iter().map(|claim| item(claim).to_string()).collect();
    format!("{{\"{}\"}}", items.join("\",\""))
}

impl Pair {
    fn new(server: &TestPostgres) -> Self {
        let connect = |_| {
            let mut connection = Connection::open(server.port());
            exchange(&mut connection, &frame(b"", "\0\x03\0\0user\0postgres\0\0")).expect("login");
            let listen = "LISTEN fl_c0; LISTEN fl_c1; LISTEN fl_c2; LISTEN fl_forced";
            query(&mut connection, listen).expect("the session listens");
            for (name, sql) in SETS {
                let sql = sql.replace("'500ms'", "'5ms'").replace("'200ms'", "'5ms'");
                let prepare = format!("PREPARE {name} AS {sql}");
                query(&mut connection, &prepare).expect("the statement is valid");
            }
            connection
        };
        Self {
            fake: Database::default(),
            saved: Rc::default(),
            clients: CLIENTS.iter().map(connect).collect(),
            control: server.session("postgres"),
            application: server.session("postgres"),
            now: START,
            rng: Rng::new(0, 0),
            adoptions: Rng::new(0, 1),
            has_sets: false,
            set: Vec::new(),
            modes: &[],
            claims: Vec::new(),
            log: Vec::new(),
            seen: BTreeSet::new(),
        }
    }

    fn run_seed(&mut self, seed: u64) {
        const MODES: [&[&str]; 4] = [&[""], &["", ":r", ":r"], &[":2", ":3"], &["", ":r", ":2"]];
        (self.rng, self.adoptions) = (Rng::new(seed, 0), Rng::new(seed, 1));
        self.modes = MODES[usize::try_from(seed % 4).expect("the number is small")];
        (self.claims, self.log) = (Vec::new(), vec![format!("seed {seed}")]);
        self.set.clear();
        self.end_transactions();
        let tables = LOGGED_TABLES.map(|table| format!("fencelock.{table}")).join(", ");
        self.control.run(&format!("TRUNCATE {tables}, fencelock.boot, fencelock.shortcut"));
        self.fake.recover(Rc::default());
        self.save();
        (0..2).for_each(|session| self.set_alive(session, true));
        for _ in 0..STEPS / STEPS_PER_DUMP {
            (0..STEPS_PER_DUMP).for_each(|_| self.step());
            let rows: Vec<String> =
                self.control.rows(DUMP).into_iter().flatten().flatten().collect();
            assert_eq!(self.fake.dump(), rows, "after:\n{}", self.log.join("\n"));
        }
    }

    fn step(&mut self) {
        let (session, name) = (self.rng.index(CLIENTS.len()), self.rng.pick(&NAMES));
        match self.rng.number(0..100) {
            0..8 => {
                let steps = [1, 400, 90_000, 300_000, 700_000, 700_000, 2_500_000, 11_000_000];
                let step = self.rng.pick(&steps);
                self.set_clock(step);
            }
            8 => {
                let steps =
                    [-300_000, -5_000_000, -70_000_000, 45_000_000, 130_000_000, 4_000_000_000];
                let step = self.rng.pick(&steps);
                self.set_clock(step);
            }
            9..13 => self.save(),
            13..15 => self.crash(),
            15..17 => {
                let is_alive = !self.rng.one_in(3);
                self.set_alive(session % 2, is_alive);
            }
            17..22 => self.end_transactions(),
            22..26 => self.check(),
            26..28 => self.lock_row(session),
            28 => self.call(session, "force_release", &[&name]),
            29..31 => self.call(session, "inspect", &[&name]),
            31..33 => self.call(session, "tidy", &[]),
            33..50 => {
                let token = format!("fl1-{:022}{}", self.rng.bits(), self.rng.pick(self.modes));
                let ttl = self.rng.pick(&[600, 600, 2_000, 2_000, 2_000, 10_000, 10_000]);
                let ttl =
                    if self.rng.one_in(30) { self.rng.pick(&[35_000, 90_000_000]) } else { ttl };
                self.claims.push(Claim { name, token, ttl, fence: 0, slot: 0, ticket: 0 });
                self.acquire(session, &self.claims[self.claims.len() - 1].clone());
            }
            _ => self.call_for_claims(session),
        }
        if self.adoptions.one_in(10) {
            self.adopt(session);
        }
        if self.has_sets && self.rng.one_in(3) {
            self.acquire_set(session);
        }
        self.note_grants();
        if self.has_sets && self.rng.one_in(2) {
            self.call_for_set(session);
        }
    }

    /// Releases, reclaims or extends the last set, or a few recent claims of any mode.
    fn call_for_set(&mut self, session: usize) {
        let mut claims = if self.rng.one_in(3) {
            self.claims
                .iter()
                .filter(|it| self.set.iter().any(|own| own.token == it.token))
                .cloned()
                .collect()
        } else {
            (0..self.rng.number(2..4)).filter_map(|_| self.choose(true)).collect::<Vec<_>>()
        };
        let kind = self.rng.number(0..4);
        claims.retain(|claim| kind != 1 || claim.fence > 0);
        claims.sort_by_key(|claim| claim.name);
        if claims.is_empty() {
            return;
        }
        let names = array(&claims, |it| it.name);
        let tokens = array(&claims, |it| it.token.clone());
        let fences = array(&claims, |it| it.fence);
        match kind {
            0 => {
                // Without a new waiter, few releases would hand their lock on.
                if self.rng.one_in(2) {
                    let token = format!("fl1-{:022}", self.rng.bits());
                    let ttl = self.rng.pick(&[600, 35_000]);
                    let waiter = Claim { token, ttl, fence: 0, ticket: 0, ..claims[0] };
                    self.acquire(0, &waiter);
                    self.claims.push(waiter);
                }
                self.call(session, "release_set", &[&names, &tokens, &fences]);
            }
            1 => {
                if self.rng.one_in(2) {
                    claims[0].ttl = 35_000;
                }
                let ttls = array(&claims, |it| it.ttl);
                let labels = array(&claims, |it| format!("again-{}", it.name));
                let slots = array(&claims, |it| it.slot);
                self.call(
                    session,
                    "reclaim_set",
                    &[&names, &tokens, &fences, &ttls, &labels, &slots],
                );
            }
            _ => {
                let ttl = self.rng.pick(&[600, 600, 2_000, 35_000]);
                self.call(session, "extend_set", &[&names, &tokens, &ttl]);
            }
        }
    }

    /// Chooses a recent claim, mostly one with a grant if `is_granted`.
    fn choose(&mut self, is_granted: bool) -> Option<Claim> {
        let takes_any = !is_granted || self.rng.one_in(5);
        let claims = self.claims.iter().rev().filter(|claim| takes_any || claim.fence > 0);
        let claims: Vec<_> = claims.take(if takes_any { 8 } else { 4 }).collect();
        (!claims.is_empty()).then(|| self.rng.pick(&claims).clone())
    }

    fn call_for_claims(&mut self, session: usize) {
        let kind = self.rng.number(0..12);
        let mut claims: Vec<Claim> = (0..2).filter_map(|_| self.choose(kind >= 5)).collect();
        claims.dedup_by_key(|claim| claim.token.clone());
        let Some(claim @ Claim { name, token, ttl, fence, slot, .. }) = &claims.first().cloned()
        else {
            return;
        };
        claims.retain(|other| kind >= 5 || other.name == *name);
        let (tokens, ttls) = (array(&claims, |it| it.token.clone()), array(&claims, |it| it.ttl));
        match kind {
            0 => self.acquire(session, claim),
            1..4 => self.call(
                session,
                "poll",
                &[name, &tokens, &ttls, &CLIENTS[session], &(session < 2)],
            ),
            4 => self.call(session, "cancel", &[name, token]),
            5..8 => self.call(session, "release", &[name, token, fence]),
            8..10 if *fence > 0 => {
                self.call(session, "reclaim", &[name, token, fence, ttl, &"again", slot]);
            }
            _ => self.extend(session, &claims, kind.is_multiple_of(2)),
        }
    }

    fn extend(&mut self, session: usize, claims: &[Claim], skips: bool) {
        let (names, tokens) = (array(claims, |it| it.name), array(claims, |it| it.token.clone()));
        let (fences, ttls) = (array(claims, |it| it.fence), array(claims, |it| it.ttl));
        self.call(session, "extend", &[&names, &tokens, &fences, &ttls, &skips]);
    }

    fn acquire(&mut self, session: usize, Claim { name, token, ttl, ticket, .. }: &Claim) {
        let (client, push) = (CLIENTS[session].to_owned(), (session < 2).to_string());
        let (client, push) = if self.rng.one_in(4) { ("null", "null") } else { (&*client, &*push) };
        self.call(session, "acquire", &[name, token, ttl, &"label", ticket, &client, &push]);
    }

    /// Repeats the last set, or requests a new one. Before that, it mostly cancels the last one.
    fn acquire_set(&mut self, session: usize) {
        if self.set.is_empty() || !self.rng.one_in(3) {
            for Claim { name, token, .. } in std::mem::take(&mut self.set) {
                if !self.rng.one_in(8) {
                    self.call(session, "cancel", &[&name, &token]);
                }
            }
            for name in SET_NAMES {
                let token = format!("fl1-{:022}{}", self.rng.bits(), self.rng.pick(self.modes));
                let ttl = if self.rng.one_in(8) { 35_000 } else { self.rng.pick(&[600, 2_000]) };
                self.set.push(Claim { name, token, ttl, fence: 0, slot: 0, ticket: 0 });
            }
            for _ in 0..self.rng.index(4) {
                self.set.remove(self.rng.index(self.set.len()));
            }
            // A drop-in's semaphore takes several slots of one lock.
            if let Some(last) = self.set.last().filter(|last| last.token.ends_with(":3")) {
                let token = format!("fl1-{:022}:3", self.rng.bits());
                self.set.push(Claim { token, ..*last });
            }
            self.claims.extend_from_slice(&self.set);
        }
        let names = array(&self.set, |it| it.name);
        let tokens = array(&self.set, |it| it.token.clone());
        let ttls = array(&self.set, |it| it.ttl);
        let labels = array(&self.set, |it| format!("of-{}", it.name));
        let ticket = self.rng.pick(&[0, 0, 0, START]);
        let push = (session < 2).to_string();
        let (client, push) =
            if self.rng.one_in(2) { ("null", "null") } else { (CLIENTS[session], &*push) };
        self.call(
            session,
            "acquire_set",
            &[&names, &tokens, &ttls, &labels, &ticket, &client, &push],
        );
    }

    /// Adopts the last exclusive lease, at times with a wrong fence, under an open transaction, or
    /// twice.
    fn adopt(&mut self, session: usize) {
        let is_exclusive = |claim: &&Claim| claim.fence > 0 && !claim.token.contains(':');
        let Some(old) = self.claims.iter().rfind(is_exclusive).cloned() else { return };
        let token = format!("fl1-{:022}", self.adoptions.bits());
        let ttl = self.adoptions.pick(&[600, 2_000, 10_000]);
        let (name, fence) = (old.name, old.fence - i64::from(self.adoptions.one_in(6)));
        if self.adoptions.one_in(4) {
            let has_passed = self.begin(&format!("SELECT fencelock.check('{name}', {fence})"));
            assert_eq!(self.fake.check(name, fence, self.now), has_passed);
        }
        for _ in 0..self.adoptions.number(1..3) {
            self.call(session, "adopt", &[&name, &token, &ttl, &"adopted", &old.token, &fence]);
        }
        if self.fake.dump().iter().any(|line| line.contains(&token)) {
            self.claims.push(Claim { token, ttl, fence: 0, ticket: 0, ..old });
        }
    }

    /// Lets each claim learn its fence, its slot and its ticket.
    fn note_grants(&mut self) {
        for line in self.fake.dump() {
            let words: Vec<&str> = line.split(' ').collect();
            let number = |at: usize| words[at].parse().expect("the column has a number");
            let is_meant = |claim: &&mut Claim| words.get(3) == Some(&&*claim.token);
            match (words[0], self.claims.iter_mut().find(is_meant)) {
                ("lock", Some(claim)) => claim.fence = number(2),
                ("sharer", Some(claim)) => (claim.fence, claim.slot) = (number(2), number(4)),
                ("waiter", Some(claim)) => claim.ticket = number(2),
                _ => {}
            }
        }
    }

    /// Calls a function on both databases. After `unready`, mostly calls `use()` and retries.
    fn call(&mut self, session: usize, function: &str, values: &[&dyn ToString]) {
        let texts =
            values.iter().map(|value| Some(value.to_string()).filter(|text| text != "null"));
        let texts: Vec<Option<String>> = texts.collect();
        let quoted =
            texts.iter().map(|text| text.as_ref().map_or("null".into(), |it| format!("'{it}'")));
        let clock = if function == "inspect" { ", fencelock.clock()" } else { "" };
        let call = format!("{function}({})", quoted.collect::<Vec<_>>().join(", "));
        let sql = if function.ends_with("_set") {
            format!("EXECUTE {call}")
        } else {
            format!("SELECT *{clock} FROM fencelock.{call}")
        };
        let real = query(&mut self.clients[session], &format!("{sql}; SHOW synchronous_commit"));
        let real = real.map(|mut commit| {
            let setting = commit.rows.pop().and_then(|mut row| row.pop()?);
            commit.is_durable = setting.as_deref() != Some("off") && function != "inspect";
            commit
        });
        // The other sessions drop their copies of the notifications.
        if real.as_ref().is_ok_and(|commit| !commit.notifications.is_empty()) {
            self.clients.iter_mut().for_each(|client| _ = query(client, ""));
        }
        self.log.push(format!("session {session}: {sql} -> {real:?}"));
        let fake =
            self.fake.call(function, &texts, pid(session), self.now).map_err(|abort| match abort {
                Abort::RowIsLocked(_) => "55P03".to_owned(),
                Abort::Duplicate => "23505".to_owned(),
            });
        assert_eq!(fake, real, "after:\n{}", self.log.join("\n"));
        let result = self.note_result(function, real);
        if (function, &*result) == ("use", "t") {
            self.call(session, "tidy", &[]);
        }
        if result.ends_with("unready") && !self.rng.one_in(8) {
            let ttl = self.claims.last().map_or(600, |claim| claim.ttl);
            let set = self.set.iter().filter(|_| function == "acquire_set");
            let ttl = set.map(|claim| claim.ttl).max().unwrap_or(ttl);
            self.call(session, "use", &[&ttl]);
            if self.rng.one_in(2) {
                self.call(session, function, values);
            }
        }
    }

    /// Records the kind of a result, and returns its text.
    fn note_result(&mut self, function: &str, result: Result<Commit, String>) -> String {
        let text = result.map(|commit| {
            self.seen.extend(
                commit.notifications.iter().map(|(_, text)| format!("notify {}", &text[..1])),
            );
            self.seen.extend(commit.is_durable.then(|| format!("{function} durable")));
            if let ("acquire_set", [Some(answers), _]) = (function, &commit.rows[0][..]) {
                let count = |length| answers.split(',').filter(|it| it.len() == length).count();
                self.seen.insert(format!("set grants {} skips {}", count(18), count(3)));
            }
            commit.rows[0][0].clone().unwrap_or_default()
        });
        let text = text.unwrap_or_else(|code| code);
        match function {
            "release_set" | "reclaim_set" if text != "55P03" => {
                self.seen.extend(text.chars().map(|digit| format!("{function} has {digit}")));
            }
            "extend_set" if text.contains(',') => _ = self.seen.insert("extend_set all".to_owned()),
            _ => {}
        }
        let first = text.split([' ', ',']).next().unwrap_or_default();
        self.seen
            .insert(format!("{function} {}", if first.len() > 10 { "granted" } else { first }));
        text
    }

    fn set_clock(&mut self, step: i64) {
        self.now += step;
        self.log.push(format!("the clock steps by {step} to {}", self.now));
        self.control.run(&format!("UPDATE test SET now = {}", self.now));
    }

    fn set_alive(&mut self, session: usize, is_alive: bool) {
        let id = CLIENTS[session];
        self.log.push(format!("{id} has its advisory lock: {is_alive}"));
        let mut sql = "SELECT pg_advisory_unlock_all()".to_owned();
        self.fake.advisory_locks.remove(id);
        if is_alive {
            sql = format!("{sql}, pg_advisory_lock(hashtextextended('{id}', 7412))");
            self.fake.advisory_locks.insert(id.to_owned(), pid(session));
        }
        query(&mut self.clients[session], &sql).expect("the advisory lock is free");
    }

    fn save(&mut self) {
        self.log.push("the state reaches the disk".to_owned());
        let copy = |table| {
            format!("DELETE FROM saved.{table}; INSERT INTO saved.{table} TABLE fencelock.{table};")
        };
        self.control.run(&LOGGED_TABLES.map(copy).concat());
        self.saved = self.fake.tables.clone();
    }

    fn crash(&mut self) {
        self.end_transactions();
        self.fake.recover(self.saved.clone());
        self.fake.timeline += u32::from(self.rng.one_in(3));
        self.log.push(format!("the server recovers on timeline {}", self.fake.timeline));
        let copy = |table| {
            format!(
                "DELETE FROM fencelock.{table}; INSERT INTO fencelock.{table} TABLE saved.{table};"
            )
        };
        self.control.run(&format!(
            "{} DELETE FROM fencelock.boot; DELETE FROM fencelock.shortcut; UPDATE test SET timeline = {}",
            LOGGED_TABLES.map(copy).concat(),
            self.fake.timeline
        ));
    }

    /// Runs a statement in the application's open transaction, and returns whether it succeeded.
    fn begin(&mut self, sql: &str) -> bool {
        let has_passed = self.application.query(&format!("SAVEPOINT s; {sql}; RELEASE s")).is_ok();
        if !has_passed {
            self.application.run("ROLLBACK TO s");
        }
        has_passed
    }

    fn check(&mut self) {
        let Some(Claim { name, token, fence, .. }) = self.choose(true) else { return };
        let has_passed = self.begin(&format!("SELECT fencelock.check('{name}', {fence})"));
        self.log.push(format!("check({name}, {fence}) passes: {has_passed}"));
        self.seen.insert(format!("check {has_passed}"));
        assert_eq!(self.fake.check(name, fence, self.now), has_passed, "{}", self.log.join("\n"));
        if has_passed && self.rng.one_in(2) {
            self.call(0, "release", &[&name, &token, &fence]);
        }
    }

    /// Locks the row of a recent grant, and renews that lease.
    fn lock_row(&mut self, session: usize) {
        let Some(claim @ Claim { name, .. }) = self.choose(true) else { return };
        self.log.push(format!("the row of {name} is locked"));
        self.begin(&format!("SELECT FROM fencelock.lock WHERE name = '{name}' FOR NO KEY UPDATE"));
        self.fake.lock_row(name);
        for skips in [false, true] {
            self.extend(session, std::slice::from_ref(&claim), skips);
        }
    }

    fn end_transactions(&mut self) {
        self.log.push("the application's transaction ends".to_owned());
        self.application.run("COMMIT; BEGIN");
        self.fake.end_transactions();
    }
}

fn pid(session: usize) -> u32 {
    u32::try_from(session).expect("there are few sessions")
}

/// `FENCELOCK_SQL_SEEDS` sets the number of seeds, for a longer comparison.
#[test]
fn the_restated_functions_match_the_sql() {
    let server = start_server(START);
    let mut pair = Pair::new(&server);
    let copy = |table| format!("CREATE TABLE saved.{table} (LIKE fencelock.{table});");
    pair.control.run(&format!("CREATE SCHEMA saved; {}", LOGGED_TABLES.map(copy).concat()));
    let seeds = number_from_env("FENCELOCK_SQL_SEEDS").unwrap_or(8);
    (0..seeds).for_each(|seed| pair.run_seed(seed));
    pair.has_sets = true;
    (seeds..2 * seeds).for_each(|seed| pair.run_seed(seed));

    let expected = "acquire granted, acquire queued, acquire busy, acquire paused, acquire gone, \
        acquire kind, acquire unready, acquire durable, acquire 55P03, poll granted, poll queued, \
        poll gone, release 0, release 1, release 2, extend 0, extend 1, extend 2, extend 3, \
        extend 55P03, \
        reclaim 0, reclaim 1, force_release t, use t, check true, check false, notify G, notify L, \
        notify E, adopt granted, adopt busy, adopt open, adopt paused, adopt unready, adopt durable, \
        acquire_set queued, acquire_set busy, acquire_set paused, acquire_set unready, \
        acquire_set durable, acquire_set 55P03, set grants 3 skips 0, set grants 0 skips 2, \
        release_set has 0, release_set has 1, release_set has 2, release_set has 3, \
        release_set durable, reclaim_set has 0, reclaim_set has 1, reclaim_set unready, \
        reclaim_set durable, extend_set all, extend_set lost, extend_set unready, \
        extend_set durable, extend_set 55P03";
    let missing: Vec<_> = expected.split(", ").filter(|kind| !pair.seen.contains(*kind)).collect();
    assert!(missing.is_empty(), "no call had these results: {missing:?}");
}
