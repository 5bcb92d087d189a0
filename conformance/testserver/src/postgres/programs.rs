//! `PostgreSQL`'s programs, and the files that a new server begins with.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use super::POSTGRES;
use super::home::Home;

/// Debian has a folder here for each major version.
const DEBIAN: &str = "/usr/lib/postgresql";

/// `initdb` takes ten times as long as a copy of what it makes, so it runs once in a process.
static TEMPLATE: LazyLock<Home> = LazyLock::new(|| {
    let home = Home::new();
    let mut initdb = home.command(&path("initdb"));
    initdb.args(["-D", "data", "-U", POSTGRES, "-A", "trust", "-E", "UTF8"]);
    initdb.args(["--no-locale", "--no-sync"]);
    home.run(initdb);
    home.write("data/pg_hba.conf", &hba(&["host all all 127.0.0.1/32 trust"]));
    home
});

/// Where one of the programs is.
pub(super) fn path(program: &str) -> PathBuf {
    if let Some(named) = std::env::var_os("FENCELOCK_POSTGRES_BIN") {
        return Path::new(&named).join(program);
    }
    let folder = |version: &u32| PathBuf::from(format!("{DEBIAN}/{version}/bin"));
    let entries = fs::read_dir(DEBIAN).into_iter().flatten().flatten();
    let versions = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    match versions.filter(|version| folder(version).join("postgres").exists()).max() {
        Some(newest) => folder(&newest).join(program),
        None => {
            panic!("no PostgreSQL in {DEBIAN}: run `make setup`, or set FENCELOCK_POSTGRES_BIN")
        }
    }
}

/// A directory with the files of a server that has never run, in `data`.
pub(super) fn new_cluster() -> Home {
    let home = Home::new();
    let mut copy = home.command(Path::new("cp"));
    copy.arg("-a").arg(TEMPLATE.path().join("data")).arg("data");
    home.run(copy);
    home
}

/// The text of `pg_hba.conf`: these rules, between those that let the tests' own sessions in.
pub(super) fn hba(rules: &[&str]) -> String {
    format!(
        "local all,replication {POSTGRES} trust\nhost all {POSTGRES} 127.0.0.1/32 trust\n\
         {}\nlocal all all trust\n",
        rules.join("\n")
    )
}
