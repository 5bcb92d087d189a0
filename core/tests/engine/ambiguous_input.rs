//! URLs and options that can be read in two ways, or have no limit, are refused before any connection.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use fencelock::blocking::Client;
use fencelock::{ClientOptions, ErrorKind, Pem};

use crate::either::{Kind, on_both_clients};

/// A URL of each backend, with a parameter that it accepts.
const BACKENDS: [(&str, &str); 6] = [
    ("redis://127.0.0.1:1/0", "socket_timeout=5"),
    ("postgres://app@127.0.0.1:1/shop", "schema=public"),
    ("jdbc:postgresql://app@127.0.0.1:1/shop", "ApplicationName=shop"),
    ("zookeeper://127.0.0.1:1/app", "layout=kazoo"),
    ("file:/nonexistent/locks.db", "mode=private"),
    ("memory:ambiguous", ""),
];

/// Asserts that each URL is refused as invalid, without the word `canary` in the error.
fn assert_refused(kind: Kind, urls: impl IntoIterator<Item = String>) {
    let is_accepted = |url: &String| {
        let Err(error) = kind.lazy(url, ClientOptions::new()) else { return true };
        assert_eq!(error.kind(), ErrorKind::InvalidArgument, "{url}: {error}");
        assert!(!error.to_string().contains("canary"), "{error}");
        false
    };
    let accepted: Vec<_> = urls.into_iter().filter(is_accepted).collect();
    assert!(accepted.is_empty(), "accepted: {accepted:#?}");
}

on_both_clients!(a_prefix_behind_a_wrong_separator_is_refused);
fn a_prefix_behind_a_wrong_separator_is_refused(kind: Kind) {
    let urls = BACKENDS.iter().flat_map(|(url, parameter)| {
        let joined = ["?", ";", ",", " ", "/", ""]
            .map(|separator| format!("{url}?{parameter}{separator}prefix=shop:"));
        let joined = joined.into_iter().filter(|_| !parameter.is_empty());
        joined.chain([format!("{url}&prefix=shop:"), format!("{url};prefix=shop:")])
    });
    assert_refused(kind, urls);
}

on_both_clients!(a_database_behind_a_wrong_separator_is_refused);
fn a_database_behind_a_wrong_separator_is_refused(kind: Kind) {
    let urls = [
        "redis://127.0.0.1:1?socket_timeout=5?db=2",
        "redis://127.0.0.1:1?socket_timeout=5;db=2",
        "redis://127.0.0.1:1?socket_timeout=5/2",
        "redis://127.0.0.1:1?password=canary?db=2",
        "redis-sentinel://127.0.0.1:1/0#main?db=2",
        "postgres://app@127.0.0.1:1?connect_timeout=5?dbname=shop",
        "postgres://app@127.0.0.1:1?connect_timeout=5;dbname=shop",
        "file:/nonexistent/locks.db&mode=group",
    ];
    assert_refused(kind, urls.map(str::to_owned));
}

on_both_clients!(an_ambiguous_prefix_is_refused_on_every_backend);
fn an_ambiguous_prefix_is_refused_on_every_backend(kind: Kind) {
    let queries = [
        "prefix=a:&Prefix=b:",
        "prefix=a:?db=0",
        "prefix=a:;db=0",
        "prefix=${APP}:",
        "prefix=$APP:",
        "prefix= a:",
        "prefix=a: &",
        "prefix=a:&prefix=b:",
        "prefix=a:&prefix=a:",
    ];
    let urls = BACKENDS.iter().flat_map(|(url, _)| queries.map(|query| format!("{url}?{query}")));
    assert_refused(kind, urls.chain([format!("{}?prefix=a+b:", BACKENDS[2].0)]));
}

#[test]
fn an_unambiguous_prefix_is_the_same_on_every_backend() {
    for (url, parameter) in BACKENDS {
        for (written, prefix) in [
            ("shop:", "shop:"),
            ("my app:", "my app:"),
            ("{billing}:", "{billing}:"),
            ("env=prod;", "env=prod;"),
            ("%20a%3F%24%7BB%7D%2B", " a?${B}+"),
        ] {
            let url = format!("{url}?{parameter}&prefix={written}");
            let client = Client::lazy(&url, ClientOptions::new());
            assert_eq!(client.expect(&url).prefix(), prefix, "{url}");
        }
    }
}

#[test]
fn the_name_of_the_prefix_may_have_capitals_on_every_backend() {
    for (url, _) in BACKENDS {
        let client = Client::lazy(&format!("{url}?Prefix=Shop:"), ClientOptions::new());
        assert_eq!(client.expect(url).prefix(), "Shop:", "{url}");
    }
}

/// Programs build their URL from a setting that may be empty.
#[test]
fn an_empty_prefix_is_no_prefix_on_every_backend() {
    for (url, _) in BACKENDS {
        let client = Client::lazy(&format!("{url}?prefix="), ClientOptions::new());
        let client = client.unwrap_or_else(|error| panic!("{url}: {error}"));
        assert_eq!(client.prefix(), "", "{url}");
    }
}

#[test]
fn separators_are_allowed_where_they_are_unambiguous() {
    for url in [
        "redis://:a&prefix=b;c=d@127.0.0.1:1?client_name=worker/1",
        "redis://127.0.0.1:1?password=a;b=",
        "postgres://app@127.0.0.1:1/shop?options=-c work_mem=5MB",
        "file:/nonexistent/a&b;c.db",
    ] {
        Client::lazy(url, ClientOptions::new()).expect(url);
    }
}

#[test]
fn a_space_beside_a_host_is_named_as_the_cause() {
    for url in [
        "postgres://app@h1, h2/shop",
        "postgres://app@h1,%20h2/shop?sslmode=disable",
        "postgres://app@/shop?host=h1, h2",
        "redis://h1,%20h2",
        "zookeeper://h1,%20h2",
    ] {
        let error = Client::lazy(url, ClientOptions::new()).unwrap_err();
        assert!(error.to_string().contains("space"), "{url}: {error}");
    }
}

on_both_clients!(a_certificate_has_one_limit_as_text_and_as_file);
fn a_certificate_has_one_limit_as_text_and_as_file(kind: Kind) {
    let (large, folder) = (vec![b'x'; (4 << 20) + 1], fencelock_testserver::create_dir());
    std::fs::write(folder.join("ca.pem"), &large).unwrap();
    for pem in [Pem::text(large), Pem::file(folder.join("ca.pem"))] {
        let options = ClientOptions::new().tls_ca(pem);
        let error = kind.lazy("rediss://127.0.0.1:1", options).err().unwrap();
        assert!(error.to_string().contains("larger than 4 MB"), "{error}");
    }
    std::fs::remove_dir_all(folder).unwrap();
}

#[test]
fn a_path_is_no_name_where_names_are_nodes() {
    for (url, name, is_valid) in [
        ("zookeeper://h", "a/b", true),
        ("zookeeper://h?prefix=a/", "b", true),
        ("zookeeper://h/a/b?layout=kazoo", "c", true),
        ("redis://h", "/a", true),
        ("zookeeper://h", "/a", false),
        ("zookeeper://h?prefix=/a/", "b", false),
        ("zookeeper://h?layout=curator", "a/b", false),
        ("zookeeper://h?prefix=a/&layout=kazoo", "b", false),
    ] {
        let client = Client::lazy(url, ClientOptions::new()).unwrap();
        assert_eq!(client.lock(name).check().is_ok(), is_valid, "{url} {name}");
    }
}
