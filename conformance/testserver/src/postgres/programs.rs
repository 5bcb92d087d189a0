//! `PostgreSQL`'s programs, and the files that a new server begins with.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use super::POSTGRES;
use super::server_dir::ServerDir;

/// Debian has a folder here for each major version.
const DEBIAN_DIR: &str = "/usr/lib/postgresql";

/// The output of `initdb`, which each server copies. Running `initdb` takes ten times as long.
static TEMPLATE: LazyLock<ServerDir> = LazyLock::new(|| {
    let dir = ServerDir::new();
    let mut initdb = dir.command(&path("initdb"));
    initdb.args(["-D", "data", "-U", POSTGRES, "-A", "trust", "-E", "UTF8"]);
    initdb.args(["--no-locale", "--no-sync"]);
    dir.run(initdb);
    dir.write("data/pg_hba.conf", &hba(&["host all all 127.0.0.1/32 trust"]));
    dir
});

/// Returns the path of one of `PostgreSQL`'s programs.
pub(super) fn path(program: &str) -> PathBuf {
    if let Some(named) = std::env::var_os("FENCELOCK_POSTGRES_BIN") {
        return Path::new(&named).join(program);
    }
    let folder = |version: &u32| PathBuf::from(format!("{DEBIAN_DIR}/{version}/bin"));
    let entries = fs::read_dir(DEBIAN_DIR).into_iter().flatten().flatten();
    let versions = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    match versions.filter(|version| folder(version).join("postgres").exists()).max() {
        Some(newest) => folder(&newest).join(program),
        None => {
            panic!("no PostgreSQL in {DEBIAN_DIR}: run `make setup`, or set FENCELOCK_POSTGRES_BIN")
        }
    }
}

/// Creates a server directory with a fresh database cluster in `data`.
pub(super) fn new_cluster() -> ServerDir {
    let dir = ServerDir::new();
    let mut copy = dir.command(Path::new("cp"));
    copy.arg("-a").arg(TEMPLATE.path().join("data")).arg("data");
    dir.run(copy);
    dir
}

/// Builds `pg_hba.conf` from these rules and those that admit the tests' own sessions.
pub(super) fn hba(rules: &[&str]) -> String {
    format!(
        "local all,replication {POSTGRES} trust\nhost all {POSTGRES} 127.0.0.1/32 trust\n\
         {}\nlocal all all trust\n",
        rules.join("\n")
    )
}
