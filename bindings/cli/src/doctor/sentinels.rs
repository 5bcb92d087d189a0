//! Checks that all Sentinels of the URL are trusted, and name the same primary.

use fencelock::ErrorKind;

use super::{Finding, Info, error_finding, further_client, ok_finding, warning};
use crate::Server;

/// The URL parameter with which a client connects only if all Sentinels answer and agree. Its error
/// is `Unsupported` if they disagree, or if one is not trusted.
const COMPARE: &str = "_compare_sentinels";

/// Whether the client has found the server through Sentinels. Only then does the server's report
/// have a Sentinel's settings.
pub(super) fn are_used(info: &Info<'_>) -> bool {
    info.get("down-after-milliseconds").is_some()
}

pub(super) fn compare(server: &Server, url: &str) -> Finding {
    let client = further_client(&comparing_url(url), server.options().observer());
    match client.and_then(|client| client.server_info()) {
        Ok(_) => ok_finding("all Sentinels are trusted, and name the same primary".to_owned()),
        Err(error) if error.kind() == ErrorKind::Unsupported => {
            error_finding(error.to_string(), "")
        }
        Err(error) => warning(error.to_string(), ""),
    }
}

/// Adds [`COMPARE`] to a URL. Lettuce's form names the group after a `#`, which stays last.
fn comparing_url(url: &str) -> String {
    let (front, group) = url.split_at(url.find('#').unwrap_or(url.len()));
    let separator = if front.contains('?') { '&' } else { '?' };
    format!("{front}{separator}{COMPARE}{group}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parameter_joins_the_query_of_any_url() {
        for (url, expected) in [
            ("redis://a,b/0", "redis://a,b/0?_compare_sentinels"),
            ("redis://a?master=m", "redis://a?master=m&_compare_sentinels"),
            ("redis-sentinel://a/0#m", "redis-sentinel://a/0?_compare_sentinels#m"),
        ] {
            assert_eq!(comparing_url(url), expected);
        }
    }
}
