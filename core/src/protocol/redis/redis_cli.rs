//! Builds the `redis-cli` command line for a server, so that users can paste the advice of
//! `fencelock doctor`.

use std::path::Path;

use crate::base::tls::{Pem, PemSource};
use crate::base::url::{Address, Host, RedisUrl};

/// The `redis-cli` command that reaches a server. It asks for a password, and has none in it. `to`
/// is the server, if it is not the one that the URL names.
pub(super) fn command(url: &RedisUrl, to: Option<&Host>) -> String {
    let mut words = vec!["redis-cli".to_owned()];
    let mut add = |option: &str, value: &str| words.extend([option.to_owned(), quoted(value)]);
    match &url.address {
        Address::Unix(path) => add("-s", &path.to_string_lossy()),
        Address::Tcp { hosts, .. } => {
            if let Some((host, port)) = to.or_else(|| hosts.first()) {
                add("-h", host);
                add("-p", &port.to_string());
            }
        }
    }
    let login = &url.login;
    let has_password = login.password.is_some() || login.password_file.is_some();
    if let Some(user) = login.username.as_ref().filter(|_| has_password) {
        add("--user", user.reveal());
    }
    if let Address::Tcp { hosts, tls: true } = &url.address {
        let name = url.tls.server_name.as_deref();
        if let Some(name) = name.or_else(|| to.or_else(|| hosts.first()).map(|(host, _)| &**host))
            && name.parse::<std::net::IpAddr>().is_err()
        {
            add("--sni", name);
        }
        for (option, pem) in
            [("--cacert", &url.tls.ca), ("--cert", &url.tls.cert), ("--key", &url.tls.key)]
        {
            if let Some(path) = pem.as_ref().and_then(path_of) {
                add(option, &path.to_string_lossy());
            }
        }
        words.push("--tls".to_owned());
        if url.tls.danger_accept_invalid_certs == Some(true) {
            words.push("--insecure".to_owned());
        }
    }
    if has_password {
        words.push("--askpass".to_owned());
    }
    words.join(" ")
}

fn path_of(pem: &Pem) -> Option<&Path> {
    match &pem.0 {
        PemSource::File(path) => Some(path),
        PemSource::Text(_) => None,
    }
}

/// A word of a command, in quotes if a shell needs them.
fn quoted(text: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "_./:@%+=-".contains(letter);
    if !text.is_empty() && text.chars().all(is_plain) {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::url::{Url, parse};

    #[test]
    fn the_command_follows_the_url_and_omits_the_password() {
        let shown = |url: &str| {
            let Ok(Url::Redis(url)) = parse(url) else { panic!("{url}") };
            command(&url, None)
        };
        for (url, expected) in [
            ("redis://10.0.0.1/3", "redis-cli -h 10.0.0.1 -p 6379"),
            ("redis://[::1]:7000", "redis-cli -h ::1 -p 7000"),
            ("redis://:secret@h:1", "redis-cli -h h -p 1 --askpass"),
            ("redis://ann:secret@h:1", "redis-cli -h h -p 1 --user ann --askpass"),
            ("unix:///run/my%20redis.sock", "redis-cli -s '/run/my redis.sock'"),
            (
                "rediss://h:1?tls_ca=/etc/ca.pem",
                "redis-cli -h h -p 1 --sni h --cacert /etc/ca.pem --tls",
            ),
        ] {
            assert_eq!(shown(url), expected);
        }
    }
}
