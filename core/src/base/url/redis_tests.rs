use super::*;
use crate::base::error::ErrorKind;
use crate::base::tls::{Pem, TlsVersion};

fn tcp(host: &str, port: u16, tls: bool) -> Address {
    Address::Tcp { hosts: vec![(host.to_owned(), port)], tls }
}

fn ok(url: &str) -> RedisUrl {
    parse(url).unwrap_or_else(|error| panic!("{url}: {error}"))
}

#[test]
fn redis_py_and_redis_rs_forms_are_accepted() {
    let plain = ok("redis://localhost");
    assert_eq!((plain.address, plain.db), (tcp("localhost", 6379, false), 0));
    assert_eq!(ok("redis://h:7000/3").db, 3);
    assert_eq!(ok("redis://h?db=3").db, 3);
    assert_eq!(ok("redis://h/3?db=3").db, 3);
    assert_eq!(ok("REDIS://h/").address, tcp("h", 6379, false));
    assert_eq!(ok("redis://[::1]:7000").address, tcp("::1", 7000, false));
    assert!(ok("redis://h?protocol=2").resp2);
    assert_eq!(ok("redis://h?prefix=app%3A").prefix.as_deref(), Some("app:"));
    for url in ["redis://u:p%40s@h", "redis://h?username=u&password=p%40s"] {
        let url = ok(url);
        assert_eq!(url.login.username.unwrap().reveal(), "u");
        assert_eq!(url.login.password.unwrap().reveal(), "p@s");
    }
    assert_eq!(ok("redis://:secret@h").login.username, None);
}

#[test]
fn several_spellings_are_one_url() {
    for same in [
        "redis://localhost",
        "redis://localhost/",
        "redis://localhost//",
        "redis://localhost/0",
        "redis://localhost/0/",
        "redis://localhost//00",
        "redis://localhost/%30",
        "redis://localhost:/0",
        "REDIS://LocalHost:6379",
        "redis://localhost,localhost:6379",
        "redis://:@localhost",
        "redis://default:@localhost",
        "redis://localhost?password=&username=",
        "redis://localhost?db=0&decode_responses=True&socket_timeout=5&health_check_interval=30",
        "redis://localhost?database=0&timeout=10s",
        "redis://localhost?family=6&maxRetriesPerRequest=",
        "redis://localhost?pool_size=10&dial_timeout=3s&max_retries=-1",
        "valkey://localhost?protocol=3",
    ] {
        assert_eq!(ok(same), ok("redis://localhost:6379/0"), "{same}");
    }
    let user = ok("redis://u:@h").login;
    assert_eq!(user.password.unwrap().reveal(), "", "a user may have an empty password");
    assert_eq!(ok("redis://:@h?password=p").login, ok("redis://:p@h").login);
    assert_eq!(ok("redis://[0:0::1]"), ok("redis://[::1]"));
    assert_eq!(ok("redis+tls://h"), ok("rediss://h"));
    assert_eq!(ok("redis-socket:///s?database=1"), ok("unix:///s?db=1"));
    assert_eq!(ok("redis+socket:///s?virtual_host=1"), ok("unix:///s?db=1"));
    assert_eq!(ok("redis://h?keyPrefix=a:"), ok("redis://h?prefix=a%3A"));
}

#[test]
fn tls_parameters_of_other_clients_are_accepted() {
    let certain =
        "rediss://h?ssl_cert_reqs=required&ssl_ca_certs=/a&ssl_certfile=/c&ssl_keyfile=/k";
    assert_eq!(ok(certain), ok("rediss://h?tls_ca=/a&tls_cert=/c&tls_key=/k"));
    assert!(ok("rediss://h?ssl_cert_reqs=none").is_unchecked);
}

#[test]
fn more_than_100_hosts_are_rejected() {
    let named = |count: usize| {
        let hosts: Vec<_> = (0..count).map(|number| format!("h{number}")).collect();
        parse(&format!("redis://{}", hosts.join(",")))
    };
    assert!(named(100).is_ok());
    assert!(named(101).unwrap_err().to_string().contains("101 hosts"));
    let more = format!("redis://h?{}", "addr=a&".repeat(2));
    assert_eq!(ok(&more), ok("redis://h,a"));
}

#[test]
fn tls_schemes_and_options_are_parsed() {
    let url = ok("rediss://u:p@h/1");
    assert_eq!((url.address, url.tls), (tcp("h", 6379, true), TlsOptions::default()));
    assert_eq!(ok("valkeys://h:7000").address, tcp("h", 7000, true));
    let url = ok("rediss://h?tls_ca=/a%20b&tls_cert=/c&tls_key=/k&tls_server_name=x\
                  &tls_check_hostname=false&tls_min_version=1.3&danger_accept_invalid_certs=false");
    let tls = TlsOptions {
        ca: Some(Pem::file("/a b")),
        keeps_system_cas: false,
        cert: Some(Pem::file("/c")),
        key: Some(Pem::file("/k")),
        server_name: Some("x".to_owned()),
        check_hostname: Some(false),
        min_version: Some(TlsVersion::V1_3),
        danger_accept_invalid_certs: Some(false),
    };
    assert_eq!(url.tls, tls);
}

#[test]
fn unix_socket_urls_of_redis_py_and_redis_rs_are_accepted() {
    for url in [
        "redis+unix:///run/a%20b.sock?db=2&user=u&pass=p%40",
        "unix://u:p%40@/run/a%20b.sock?db=2",
        "valkey+unix:///run/a%20b.sock?username=u&password=p%40&db=2",
    ] {
        let parsed = ok(url);
        assert_eq!((parsed.address.clone(), parsed.db), (Address::Unix("/run/a b.sock".into()), 2));
        assert_eq!(parsed.login.username.as_ref().unwrap().reveal(), "u");
        assert_eq!(parsed.login.password.as_ref().unwrap().reveal(), "p@");
        assert_eq!(parsed.to_string(), "redis+unix:///run/a b.sock?db=2");
    }
}

#[test]
fn invalid_urls_are_rejected() {
    for url in [
        "",
        "localhost:6379",
        "http://h",
        "redis://",
        "redis://:6379",
        "redis://h:0",
        "redis://h:port",
        "redis://h:70000",
        "redis://h/one",
        "redis://h/-1",
        "redis://h/1/2",
        "redis://h/1?db=2",
        "redis://h?db=",
        "redis://h?timeout=3",
        "redis://h/0/cache",
        "redis://h/0?namespace=cache",
        "redis://h?ssl_cert_reqs=required",
        "redis://h?ssl=true",
        "redis://h?prefix=a&keyPrefix=b",
        "redis://::1:6379",
        "redis://::1",
        "redis://${REDIS_HOST}:6379",
        "redis://$HOST",
        "rediss://h?tls_ca=",
        "redis://h?db=1&db=1",
        "redis://u:p@w@h",
        "redis://h%4",
        "redis://h%ff",
        "redis://[::1",
        "redis://[x]",
        "redis://[::1]7000",
        "redis://h/#0",
        "redis://h /0",
        "redis://u:p@h?password=q",
        "redis://h?protocol=4",
        "rediss://h?tls_min_version=1.1",
        "rediss://h?danger_accept_invalid_certs=yes",
        "rediss://h#insecure",
        "unix://",
        "unix:///",
        "unix://tmp/redis.sock",
        "redis+unix://h:1/redis.sock",
        "unix:///a%00b",
        "unix:///redis.sock?db=x",
        "redis://h1,",
        "redis://h1,,h2",
        "redis://h?password=p&password_file=/f",
        "redis+sentinel://h/a?master=b",
        "redis+sentinel://h?sentinel_username=u",
        "redis+sentinel://h?announced=10.0.0.5:6379",
        "unix:///redis.sock?master=m",
    ] {
        let error = parse(url).expect_err(url);
        assert_eq!(error.kind(), ErrorKind::InvalidArgument, "{url}");
    }
}

#[test]
fn sentinels_are_named_as_other_clients_do() {
    let hosts = |url: &RedisUrl| match &url.address {
        Address::Tcp { hosts, .. } => hosts.iter().map(|(_, port)| *port).collect(),
        Address::Unix(_) => Vec::new(),
    };
    for url in [
        "redis+sentinel://a:1,b:2,c:3/2?master=m",
        "redis-sentinel://a:1,b:2,c:3/2#m",
        "redis-sentinel://a:1,b:2,c:3/2?sentinelMasterId=m",
        "redis+sentinel://a:1,b:2,c:3/m/2",
        "redis+sentinel://a:1,b:2,c:3/m?db=2",
        "redis://a:1/2?addr=b:2&addr=c:3&master_name=m",
        "valkey+sentinel://a:1,b:2,c:3/2?service_name=m",
    ] {
        let read = ok(url);
        assert_eq!((hosts(&read), read.db), (vec![1, 2, 3], 2), "{url}");
        assert_eq!(read.sentinel.as_ref().unwrap().group.as_deref(), Some("m"), "{url}");
        assert_eq!(read.to_string(), "redis+sentinel://a:1,b:2,c:3/2?master=m");
    }
    assert_eq!(hosts(&ok("redis+sentinel://a,b")), [26379, 26379]);
    let asked = ok("redis://a,b");
    assert_eq!((hosts(&asked), asked.sentinel), (vec![6379, 6379], None));
}

#[test]
fn celerys_sentinel_url_is_rejected_with_advice() {
    let error = parse("sentinel://:canary@a:26379;sentinel://:canary@b:26379").unwrap_err();
    let error = error.to_string();
    assert!(error.contains("redis+sentinel://") && !error.contains("canary"), "{error}");
    assert!(ok("redis+sentinel://a:26379,b:26379/0?master=NAME").sentinel.is_some());
}

#[test]
fn sentinel_login_and_announced_addresses_are_parsed() {
    let url = ok("redis://u:p@a:1?sentinel_username=v&sentinel_password=q\
                  &announced=10.0.0.5:6379=localhost:7001,10.0.0.6=b");
    let own = url.sentinel.unwrap().login;
    assert_eq!((own.username.unwrap().reveal(), own.password.unwrap().reveal()), ("v", "q"));
    assert_eq!(url.login.password.unwrap().reveal(), "p");
    let host = |name: &str, port| (name.to_owned(), port);
    let pairs = [
        (host("10.0.0.5", 6379), host("localhost", 7001)),
        (host("10.0.0.6", 6379), host("b", 6379)),
    ];
    assert_eq!(url.announced, pairs);
    assert_eq!(ok("redis://u@h?password_file=/f").login.password_file, Some("/f".into()));
}

#[test]
fn min_other_sentinels_is_a_count() {
    assert_eq!(ok("redis://a,b?min_other_sentinels=2").sentinel.unwrap().min_others, 2);
    let error = parse("redis://a,b?min_other_sentinels=-1").unwrap_err();
    assert!(error.to_string().contains("min_other_sentinels is not a whole number"), "{error}");
}

#[test]
fn sentinel_parameters_change_the_default_port() {
    for (url, port) in [
        ("redis://h", 6379),
        ("redis://h?master=m", 26379),
        ("redis://h?sentinel_password=p", 26379),
        ("redis://h?min_other_sentinels=1", 26379),
        ("redis://h:7?master=m", 7),
    ] {
        let Address::Tcp { hosts, .. } = ok(url).address else { panic!("{url}") };
        assert_eq!(hosts, [("h".to_owned(), port)], "{url}");
    }
}

#[test]
fn cluster_schemes_are_parsed() {
    for url in ["redis-cluster://h:7000,i:7001", "valkey+cluster://h:7000,i:7001/0"] {
        let url = ok(url);
        assert!(url.cluster);
        assert_eq!(url.to_string(), "redis+cluster://h:7000,i:7001/0");
    }
    assert!(!ok("redis://h:7000,i:7001").cluster);
    assert_eq!(parse("http+cluster://h").unwrap_err().kind(), ErrorKind::InvalidArgument);
}

#[test]
fn user_and_password_are_never_shown() {
    let url = ok("redis://canary:canary@host/1");
    assert!(!format!("{url:?} {url}").contains("canary"));
    for bad in [
        "redis://u:canary@h:x",
        "redis://u:canary@h/x",
        "redis://u:canary@@h",
        "x:canary",
        "redis://u:p?canary@h",
        "redis://u:p/canary@h",
        "redis://h?password=half&canary",
    ] {
        assert!(!format!("{0:?} {0}", parse(bad).unwrap_err()).contains("canary"), "{bad}");
    }
}

#[test]
fn a_time_has_the_commands_spellings_except_a_bare_number() {
    let pause = |text: &str| parse(&format!("redis://host?recovery_pause={text}"));
    for (text, ms) in [("1001ms", 1001), ("1.5s", 1500), ("4.1m", 246_000), ("0.5h", 1_800_000)] {
        assert_eq!(
            pause(text).unwrap().recovery_pause,
            RecoveryPause::Fixed(Duration::from_millis(ms)),
            "{text}"
        );
    }
    for text in ["30", "1.5", "999ms", "1e3s", "infs", "1,5s"] {
        assert!(pause(text).unwrap_err().to_string().contains("with the unit"), "{text}");
    }
}

#[test]
fn the_fence_retention_needs_a_unit_and_a_sensible_length() {
    let retention = |text: &str| parse(&format!("redis://host?fence_retention={text}"));
    for (text, seconds) in [("120s", 120), ("10m", 600), ("2h", 7_200), ("366d", 366 * 86_400)] {
        assert_eq!(retention(text).unwrap().fence_retention_ms, Some(seconds * 1000));
    }
    for text in ["600", "119s", "367d", "1h30", "-1d", "d", "7days", "500ms", "99999999999999999d"]
    {
        let error = retention(text).unwrap_err().to_string();
        assert!(error.contains("fence_retention") && error.contains("7d"), "{text}: {error}");
    }
}

#[test]
fn a_time_may_combine_units() {
    let retention = |text: &str| parse(&format!("redis://host?fence_retention={text}"));
    for (text, ms) in [("1h30m", 5_400_000), ("1d0h2m0.5s1ms", 86_520_501)] {
        assert_eq!(retention(text).unwrap().fence_retention_ms, Some(ms));
    }
    for text in ["5m30m", "30m1h", "1hm", "1h-30m", "1h+30m", "1h%2030m", ""] {
        assert!(retention(text).is_err(), "{text}");
    }
    assert_eq!(
        ok("redis://host?recovery_pause=1m30s").recovery_pause.fixed_length(),
        Some(Duration::from_secs(90))
    );
}
