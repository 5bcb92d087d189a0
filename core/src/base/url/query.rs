//! Refuses parameters that can be read in two ways, by the same rules on every backend.
//!
//! A parameter behind a wrong separator becomes part of the value before it. If that value is
//! ignored, the prefix or the database is dropped in silence, and two clients hold one lock.

use super::parameters::folded;
use super::text::has_variable;
use crate::base::error::{Error, Result};

const SEPARATORS: &str = "write ? before the first parameter, and & before each other one; in a \
    value or a password, write ? ; = as %3F %3B %3D";

/// Checks a URL as it was written, before `%3F` and the like are decoded. No error repeats a part of
/// the URL, as any part may be half a password.
pub(super) fn check(url: &str) -> Result<()> {
    let (place, query) = url.split_once('?').unwrap_or((url, ""));
    if query.contains('?') {
        return Err(Error::invalid("the URL has a second ?", SEPARATORS));
    }
    // A file's path would take these in, and name another store. A user or password may have any text.
    let place = place.rsplit('@').next().unwrap_or(place).to_ascii_lowercase();
    if ["&prefix=", ";prefix=", "&mode=", ";mode="].iter().any(|start| place.contains(start))
        || place.contains('#') && !query.is_empty()
    {
        return Err(misplaced());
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
        if hides_parameter(name, value) {
            return Err(misplaced());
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
    matches!(&*folded(name), "prefix" | "keyprefix")
}

/// Whether a value has `prefix=` in it, or `;name=`. A password may have the latter: if it has
/// swallowed a parameter, the login fails.
fn hides_parameter(name: &str, value: &str) -> bool {
    let follows_semicolon = value.split_once(';').is_some_and(|(_, rest)| rest.contains('='));
    value.to_ascii_lowercase().contains("prefix=")
        || follows_semicolon && !folded(name).contains("pass")
}

fn misplaced() -> Error {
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
