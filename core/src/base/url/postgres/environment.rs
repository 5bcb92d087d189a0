//! What libpq reads beside the URL: variables, files in the user's home, and service files.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use super::table::LIBPQ;
use crate::base::error::{Error, Result};
use crate::base::file_text;
use crate::base::platform::Platform;

/// Where builds of libpq look for `pg_service.conf`, unless `PGSYSCONFDIR` is set.
const SYSTEM_FOLDERS: [&str; 5] = [
    "/etc/postgresql-common",
    "/etc/sysconfig/pgsql",
    "/etc/postgresql",
    "/usr/local/pgsql/etc",
    "/etc",
];
/// The longest service file that is read, in bytes.
const MAX_BYTES: usize = 4 << 20;

/// A process's variables, home and files.
pub(crate) struct Environment<'a> {
    pub(crate) platform: &'a Platform,
    pub(super) variable: &'a dyn Fn(&str) -> Option<OsString>,
    /// The user's home, or libpq's own folder on Windows.
    pub(super) home: Option<PathBuf>,
}

impl<'a> Environment<'a> {
    pub(crate) fn new(platform: &'a Platform) -> Self {
        let home = if platform.is_windows {
            (platform.variable)("APPDATA").map(|data| Path::new(&data).join("postgresql"))
        } else {
            (platform.home)()
        };
        Self { platform, variable: &platform.variable, home }
    }

    /// The path of one of libpq's default files, which has another name on Windows.
    pub(crate) fn file(&self, unix: &str, windows: &str) -> Option<PathBuf> {
        Some(self.home.as_ref()?.join(if self.platform.is_windows { windows } else { unix }))
    }

    /// A variable's value. An empty variable counts as unset.
    pub(super) fn get(&self, name: &str) -> Result<Option<String>> {
        let value = (self.variable)(name).filter(|value| !value.is_empty());
        value.map(OsString::into_string).transpose().map_err(|_| {
            Error::invalid(format!("{name} is not valid UTF-8"), "correct it, or unset it")
        })
    }

    /// The first file that defines a service, and the parameters in there.
    pub(super) fn service(&self, name: &str) -> Result<(PathBuf, Vec<(&'static str, String)>)> {
        let own = self
            .file(".pg_service.conf", ".pg_service.conf")
            .filter(|path| self.platform.exists(path));
        let own = self.get("PGSERVICEFILE")?.map(PathBuf::from).or(own);
        let named = self.get("PGSYSCONFDIR")?;
        let folders = named.as_deref().map_or(SYSTEM_FOLDERS.to_vec(), |named| vec![named]);
        let shared = folders.iter().map(|folder| Path::new(folder).join("pg_service.conf"));
        for path in own.into_iter().chain(shared.filter(|path| self.platform.exists(path))) {
            let found = self.read(&path).map_err(|error| format!("can't be read: {error}"));
            let found = found.and_then(|text| section(&text, name)).map_err(|why| {
                Error::invalid(
                    format!("the service file {} {why}", path.display()),
                    "give a file with lines name=value for libpq's parameters (LDAP is not read)",
                )
            })?;
            if let Some(parameters) = found {
                return Ok((path, parameters));
            }
        }
        Err(Error::invalid(
            format!("no service file defines the service {name:?} (service, or PGSERVICE)"),
            "define it in ~/.pg_service.conf, or name its file as PGSERVICEFILE",
        ))
    }

    fn read(&self, path: &Path) -> std::result::Result<String, String> {
        let bytes = (self.platform.read)(path, MAX_BYTES + 1)?;
        if bytes.len() > MAX_BYTES {
            return Err("file too large".to_owned());
        }
        Ok(file_text::decode(&bytes).text.into_owned())
    }
}

/// Parses the section `[service]`. An error gives only the line number, as a line may hold a password.
fn section(
    text: &str,
    service: &str,
) -> std::result::Result<Option<Vec<(&'static str, String)>>, String> {
    let header = format!("[{service}]");
    let mut lines = text.lines().map(str::trim_ascii).zip(1..);
    if !lines.any(|(line, _)| line.starts_with(&header)) {
        return Ok(None);
    }
    let parameter = |line: &str| {
        let (name, value) = line.split_once('=').filter(|(name, _)| *name != "service")?;
        Some((LIBPQ.iter().find(|row| row.0 == name)?.0, value.to_owned()))
    };
    lines
        .take_while(|(line, _)| !line.starts_with('['))
        .filter(|(line, _)| !line.is_empty() && !line.starts_with('#'))
        .map(|(line, number): (_, u32)| {
            parameter(line).ok_or_else(|| format!("has no known parameter in line {number}"))
        })
        .collect::<std::result::Result<_, _>>()
        .map(Some)
}
