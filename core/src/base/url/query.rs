//! Rejects ambiguous query strings, by the same rules on every backend.
//!
//! A parameter after a wrong separator becomes part of the previous value. If that value is ignored,
//! the prefix or the database is silently dropped, and two clients can hold one lock.

use super::parameters::normalize_name;
use super::text::has_variable;
use crate::base::error::{Error, Result};

const SEPARATORS: &str = "write ? before the first parameter, and & before each other one; in a \
    value or a password, write ? ; = as %3F %3B %3D";

/// Checks a URL before percent-decoding. Errors quote no part of the URL, as any part may belong to
/// a password.
pub(super) fn check(url: &str) -> Result<()> {
    let (place, query) = url.split_once('?').unwrap_or((url, ""));
    if has_misplaced_password(place, &[',', ';', ' ', '&'])
        || has_misplaced_password(query, &[',', ';', ' '])
    {
        return Err(Error::invalid(
            "this is no URL but a connection string, with password= behind a comma, a semicolon or \
             a space",
            "write rediss://:PASSWORD@HOST:PORT for Redis with ssl=True, or \
             postgres://USER:PASSWORD@HOST/DATABASE, with / ? # @ : % in the password as %2F %3F %23 \
             %40 %3A %25",
        ));
    }
    if query.contains('?') {
        return Err(Error::invalid("the URL has a second ?", SEPARATORS));
    }
    // In a file URL, these would become part of the path and name another store. User and password may
    // contain any text, and are skipped.
    let place = place.rsplit('@').next().unwrap_or(place).to_ascii_lowercase();
    if ["&prefix=", ";prefix=", "&mode=", ";mode="].iter().any(|start| place.contains(start))
        || place.contains('#') && !query.is_empty()
    {
        return Err(wrong_separator_error());
    }
    let is_jdbc = url.get(..5).is_some_and(|scheme| scheme.eq_ignore_ascii_case("jdbc:"));
    let mut has_prefix = false;
    for (name, value) in query.split('&').map(split) {
        if name.trim() != name || value.trim() != value {
            return Err(Error::invalid(
                "the URL has a space beside one of its parameters",
                "remove it (a space at the start or end of a value is written as %20)",
            ));
        }
        if has_embedded_parameter(name, value) {
            return Err(wrong_separator_error());
        }
        if is_prefix(name) {
            check_prefix(value, is_jdbc)?;
            if std::mem::replace(&mut has_prefix, true) {
                return Err(Error::invalid("the URL has the prefix twice", "give it only once"));
            }
        }
    }
    Ok(())
}

/// Whether `password=` follows one of these separators. The password would become part of a host, a
/// path or a prefix, which messages show.
fn has_misplaced_password(text: &str, separators: &[char]) -> bool {
    let mut names = text.split(separators).skip(1).filter_map(|part| Some(part.split_once('=')?.0));
    names
        .any(|name| ["password", "pwd"].iter().any(|known| name.trim().eq_ignore_ascii_case(known)))
}

/// Returns how an error names this parameter of a query. Text that may be a part of a password is not
/// quoted: one without `=`, with odd characters, behind a password, or before an `@`.
pub(super) fn describe_parameter(query: &str, name: &str) -> String {
    let before = query.split('&').map(split).take_while(|(other, _)| *other != name);
    let is_safe =
        query.split('&').any(|pair| pair.split_once('=').is_some_and(|(it, _)| it == name))
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte))
            && !query.contains('@')
            && !before.into_iter().any(|(other, _)| normalize_name(other).contains("pass"));
    if is_safe {
        format!("the URL's parameter {name:?}")
    } else {
        "a parameter of the URL (an & or ? in a password is written as %26 or %3F)".to_owned()
    }
}

/// Whether a URL has a space anywhere but in its prefix, where every backend allows one.
pub(super) fn has_stray_space(url: &str) -> bool {
    let (place, query) = url.split_once('?').unwrap_or((url, ""));
    let has_space = |text: &str| text.contains(char::is_whitespace);
    has_space(place) || query.split('&').any(|pair| has_space(pair) && !is_prefix(split(pair).0))
}

fn split(pair: &str) -> (&str, &str) {
    pair.split_once('=').unwrap_or((pair, ""))
}

fn is_prefix(name: &str) -> bool {
    matches!(&*normalize_name(name), "prefix" | "keyprefix")
}

/// Whether a value has `prefix=` in it, or `;name=`. A password may have the latter: if it has
/// swallowed a parameter, the login fails.
fn has_embedded_parameter(name: &str, value: &str) -> bool {
    let follows_semicolon = value.split_once(';').is_some_and(|(_, rest)| rest.contains('='));
    value.to_ascii_lowercase().contains("prefix=")
        || follows_semicolon && !normalize_name(name).contains("pass")
}

fn wrong_separator_error() -> Error {
    Error::invalid("the URL has a parameter behind a wrong separator", SEPARATORS)
}

fn check_prefix(value: &str, is_jdbc: bool) -> Result<()> {
    if has_variable(value) {
        return Err(Error::invalid(
            "the URL's prefix has an unreplaced variable",
            "write the prefix itself (a $ in the prefix is written as %24)",
        ));
    }
    if is_jdbc && value.contains('+') {
        return Err(Error::invalid(
            "the URL's prefix has a +, which is a space in JDBC's URLs and a + in all others",
            "write %20 for a space, or %2B for a +",
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::base::url::parse;

    #[test]
    fn no_error_or_description_shows_the_password_of_a_mistyped_url() {
        let endings = [
            ",password=hunter2,ssl=True",
            ";Password=hunter2",
            "/0 password=hunter2",
            "/0&password=hunter2",
            ",key=hunter2",
            "?prefix=a,password=hunter2",
            "?password:hunter2",
            "?hunter2",
            "?password=a&hunter2",
            "?password=a&hunter2=",
        ];
        for start in
            ["", "rediss://", "unix:///", "postgres://", "zookeeper://", "kubernetes://", "file:"]
        {
            // A path may have any other text.
            let is_path = matches!(start, "file:" | "unix:///");
            for ending in endings.iter().filter(|it| !(is_path && it.contains("key="))) {
                let url = format!("{start}host:1{ending}");
                let error = parse(&url).expect_err(&url).to_string();
                assert!(!error.contains("hunter2"), "{url}: {error}");
            }
        }
    }

    #[test]
    fn a_parameter_that_the_prefix_has_swallowed_is_found() {
        for (url, expected) in [
            ("redis://h?prefix=shop:,recovery_pause=30s", Some("recovery_pause")),
            ("redis://h?prefix=shop: db=2", Some("db")),
            ("redis://h?keyPrefix=env=prod:,%20socketTimeout=5", Some("socketTimeout")),
            ("postgres://h/db?prefix=shop: sslmode=require", Some("sslmode")),
            ("zookeeper://h/locks?prefix=shop,layout=kazoo", Some("layout")),
            ("file:locks?prefix=shop:,mode=660", Some("mode")),
            ("redis://h?prefix=env=prod:", None),
            ("redis://h?prefix=db=2,region=eu:", None),
            ("redis://h?prefix=shop,db:&db=2", None),
        ] {
            assert_eq!(parse(url).unwrap().parameter_in_prefix(), expected, "{url}");
        }
    }

    #[test]
    fn a_prefix_with_a_parameter_or_a_line_break_is_refused() {
        for (url, option, expected) in [
            ("redis://h?prefix=shop:,tls_key=hunter2", None, "tls_key is part of the prefix"),
            ("redis://h?prefix=shop:,tls_key=hunter2", Some("shop:"), "part of the prefix"),
            ("redis://h?prefix=shop:%0A", None, "line break"),
            ("redis://h", Some("shop:\r"), "line break"),
            ("redis://h", Some("shop\n:"), "line break"),
        ] {
            let refused = parse(url).unwrap().prefix_with(option.map(str::to_owned));
            let error = refused.expect_err(url).to_string();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{url}: {error}");
        }
    }
}
