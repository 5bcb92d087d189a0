//! Finds a password in a file such as `~/.pgpass`, whose lines are
//! `host:port:database:user:password`.

use std::io;
use std::net::IpAddr;
use std::path::Path;

use crate::base::error::{Error, ErrorKind, Result};
use crate::base::file_text;
use crate::base::platform::Platform;

/// The longest file that is read, in bytes.
const MAX_BYTES: usize = 4 * 1024 * 1024;

const ADVICE: &str =
    "give it in the URL, as PGPASSWORD, as password_file, or in ~/.pgpass with mode 0600";
const ADVICE_ON_WINDOWS: &str =
    r"give it in the URL, as PGPASSWORD, as password_file, or in %APPDATA%\postgresql\pgpass.conf";

/// The directories in which distributions put the server's socket, in search order.
pub(super) const SOCKETS: [&str; 2] = ["/var/run/postgresql", "/tmp"];

/// Returns the password of the first line that matches the host, port, database and user.
///
/// # Errors
///
/// `Denied` if there is none, or if other users can read the file: libpq ignores it then, too.
pub(super) fn find(platform: &Platform, path: Option<&Path>, wanted: [&str; 4]) -> Result<String> {
    let missing = |why: String| {
        Error::new(
            ErrorKind::Denied,
            format!("the server wants a password for the user {:?}, but {why}", wanted[3]),
            if platform.is_windows { ADVICE_ON_WINDOWS } else { ADVICE },
        )
    };
    let path = path.ok_or_else(|| missing("none was given".to_owned()))?;
    let shown = path.display();
    let unreadable = |error: io::Error| match error.kind() {
        io::ErrorKind::NotFound => missing(format!("none was given, and {shown} does not exist")),
        _ => missing(format!("{shown} can't be read: {error}")),
    };
    let file = (platform.metadata)(path).map_err(unreadable)?;
    if !file.is_file || file.size > MAX_BYTES as u64 {
        return Err(missing(format!("{shown} is not a plain file of at most 4 MB")));
    }
    if file.is_open_to_others {
        return Err(missing(format!("other users have access to {shown}")));
    }
    let bytes =
        (platform.read)(path, MAX_BYTES).map_err(|why| unreadable(io::Error::other(why)))?;
    search(&file_text::decode(&bytes).text, wanted)
        .ok_or_else(|| missing(format!("{shown} has no line for it")))
}

fn search(text: &str, wanted: [&str; 4]) -> Option<String> {
    let lines = text.lines().map(|line| line.trim_end_matches('\r'));
    lines.filter(|line| !line.starts_with('#')).map(fields).find_map(|fields| {
        let fits = |(field, wanted): (&String, &&str)| field == "*" || field == wanted;
        let password = fields.get(4).filter(|_| is_for_host(&fields[0], wanted[0]));
        password.filter(|_| fields.iter().zip(&wanted).skip(1).all(fits)).cloned()
    })
}

/// Whether a line's first field matches this host. URLs normalize names and addresses, so any
/// spelling of the field has to match.
fn is_for_host(field: &str, host: &str) -> bool {
    field == "*"
        || if host.starts_with('/') {
            field == host || field == "localhost" && SOCKETS.contains(&host)
        } else {
            field.eq_ignore_ascii_case(host)
                || field.parse::<IpAddr>().is_ok_and(|address| host.parse() == Ok(address))
        }
}

/// Splits a line at its colons. A backslash escapes the next character.
fn fields(line: &str) -> Vec<String> {
    let (mut fields, mut field, mut letters) = (Vec::new(), String::new(), line.chars());
    while let Some(letter) = letters.next() {
        match letter {
            ':' => fields.push(std::mem::take(&mut field)),
            '\\' => field.push(letters.next().unwrap_or('\\')),
            _ => field.push(letter),
        }
    }
    fields.push(field);
    fields
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_matching_line_wins() {
        let text = "# db:5432:shop:app:no\r\nshort:line\r\ndb:1:*:*:port\r\n\\:\\:1:*:*:app:a\\:b\\\\\r\n\
            db:*:shop:app:first\r\n*:*:*:app:any";
        let found = |host, user| search(text, [host, "5432", "shop", user]);
        assert_eq!(found("db", "app").as_deref(), Some("first"));
        assert_eq!(found("::1", "app").as_deref(), Some("a:b\\"));
        assert_eq!(found("other", "app").as_deref(), Some("any"));
        assert_eq!(found("db", "other"), None);
    }

    #[test]
    fn a_host_matches_in_any_spelling() {
        for (field, host) in
            [("DB", "db"), ("0::1", "::1"), ("/tmp", "/tmp"), ("localhost", "/tmp")]
        {
            assert!(is_for_host(field, host), "{field}");
        }
        assert!(!is_for_host("/Run", "/run") && !is_for_host("localhost", "/run"));
    }
}
