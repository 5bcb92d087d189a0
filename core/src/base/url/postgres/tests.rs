use std::sync::atomic::{AtomicU32, Ordering};

use super::table::IGNORED;
use super::*;
use crate::base::error::ErrorKind;
use crate::process::platform::NATIVE;

fn try_read(url: &str, variables: &[(&str, &str)]) -> Result<PostgresUrl> {
    let variable =
        |name: &str| variables.iter().find(|(known, _)| *known == name).map(|pair| pair.1.into());
    parse(url)?.unwrap().with_defaults(&Environment {
        platform: &NATIVE,
        variable: &variable,
        home: None,
    })
}

fn read_with(url: &str, variables: &[(&str, &str)]) -> PostgresUrl {
    try_read(url, variables).unwrap()
}

/// Reads a URL whose service has these lines.
fn try_service(url: &str, lines: &str, variables: &[(&str, &str)]) -> Result<PostgresUrl> {
    static NUMBER: AtomicU32 = AtomicU32::new(0);
    let number = NUMBER.fetch_add(1, Ordering::Relaxed);
    let name = format!("fencelock-service-{}-{number}", std::process::id());
    let path = std::env::temp_dir().join(name);
    std::fs::write(&path, format!("[shop]\n{lines}")).unwrap();
    let service = [("PGSERVICE", "shop"), ("PGSERVICEFILE", path.to_str().unwrap())];
    let read = try_read(url, &[&service, variables].concat());
    std::fs::remove_file(path).unwrap();
    read
}

fn read(url: &str) -> PostgresUrl {
    read_with(url, &[])
}

#[test]
fn a_database_is_the_same_in_the_spelling_of_every_client() {
    for url in [
        "postgres://app:p%40ss@db/shop",
        "postgresql://app:p@ss@DB:5432/shop?target_session_attrs=read-write&connect_timeout=3",
        "postgis://app:p%40ss@db/shop?conn_max_age=60",
        "psql://app:p%40ss@db/shop?atomic_requests=true&sslmode=",
        "postgresql+psycopg://app:p%40ss@/shop?host=db:5432",
        "postgresql://app:p%40ss@db/shop?schema=public&connection_limit=5&pgbouncer=true",
        "jdbc:postgresql://db/shop?user=app&password=p@ss&targetServerType=primary",
        "postgresql://?host=db&port=5432&dbname=shop&user=app&password=p%40ss",
    ] {
        let read = read(url);
        assert_eq!(read.to_string(), "postgres://app@db:5432/shop", "{url}");
        assert_eq!(read.password.as_ref().unwrap().reveal(), "p@ss", "{url}");
        assert!(!format!("{read:?}").contains("p@ss"));
    }
    assert_eq!(parse("redis://h").unwrap(), None);
}

#[test]
fn hosts_have_their_ports_and_sockets_their_case() {
    for (url, shown) in [
        ("postgres://a:1,b,[::1]:3/d", "a:1,b:5432,[::1]:3"),
        ("postgres:///d?host=a,b&port=1,2", "a:1,b:2"),
        ("postgres:///d?host=a,b&port=7", "a:7,b:7"),
        ("postgres:///d?host=a:1&host=b:2", "a:1,b:2"),
        ("postgres://%2Frun%2Fpg-1.5%2550:7/d", "%2Frun%2Fpg-1.5%2550:7"),
        ("postgres://%2FRun%2Fpg:7/d", "%2FRun%2Fpg:7"),
        ("postgres://localhost:7/d?host=/cloudsql/p:r:I", "%2Fcloudsql%2Fp%3Ar%3AI:7"),
        ("postgres://:7/d", ":7"),
    ] {
        assert_eq!(read(url).to_string(), format!("postgres://{shown}/d"), "{url}");
    }
}

#[test]
fn a_host_outside_the_authority_may_be_an_ipv6_address_without_brackets() {
    let hosts = "2001:DB8:0::1,0:0:0:0:0:0:0:1,db,[2001:db8::2]:7";
    for read in [
        read(&format!("postgres:///d?host={hosts}")),
        read_with("postgres:///d", &[("PGHOST", hosts)]),
        try_service("postgres:///d", &format!("host={hosts}"), &[]).unwrap(),
    ] {
        let shown = "postgres://[2001:db8::1]:5432,[::1]:5432,db:5432,[2001:db8::2]:7/d";
        assert_eq!(read.to_string(), shown);
    }
    assert!(parse("postgres://2001:db8::1/d").unwrap_err().to_string().contains("without [ ]"));
    let zoned = try_read("postgres:///d", &[("PGHOST", "fe80::1%eth0")]).unwrap_err().to_string();
    assert!(zoned.contains("PGHOST") && zoned.contains("zone"), "{zoned}");
}

#[test]
fn a_variable_that_the_url_replaces_is_not_read() {
    let unusable = [("PGHOST", "a b"), ("PGPORT", "tcp://db:5432")];
    assert_eq!(read_with("postgres://a:1,b:2/d", &unusable).to_string(), "postgres://a:1,b:2/d");
}

#[test]
fn variables_fill_in_only_what_the_url_leaves_out() {
    let variables = [
        ("PGHOST", "there"),
        ("PGPORT", "7"),
        ("PGUSER", "them"),
        ("PGDATABASE", "theirs"),
        ("PGPASSWORD", "secret"),
        ("PGSSLMODE", "verify-ca"),
    ];
    let filled = read_with("postgres://", &variables);
    assert_eq!(filled.to_string(), "postgres://them@there:7/theirs");
    assert_eq!(filled.password.unwrap().reveal(), "secret");
    assert_eq!(filled.ssl_mode, Some(SslMode::VerifyCa));
    let own = read_with("postgres://me:mine@here:8/ours?sslmode=disable", &variables);
    assert_eq!(own.to_string(), "postgres://me@here:8/ours");
    assert_eq!((own.password.unwrap().reveal(), own.ssl_mode), ("mine", Some(SslMode::Disable)));
    assert_eq!(read_with("postgres://:8", &variables).hosts, [("there".to_owned(), 8)]);
    let wrong = try_read("postgres://", &[("PGPORT", "x")]);
    assert!(wrong.unwrap_err().to_string().contains("PGPORT"));
    let served = try_service("postgres:///ours", "dbname=no\nport=9\nport=1", &variables).unwrap();
    assert_eq!(served.to_string(), "postgres://them@there:9/ours");
}

#[test]
fn the_parameters_of_hosted_services_are_understood() {
    let url = read("postgres://h/d?sslmode=require&channel_binding=require&options=endpoint%3Dx");
    assert_eq!((url.ssl_mode, url.binding), (Some(SslMode::Require), Binding::Require));
    assert_eq!(url.options.unwrap().reveal(), "endpoint=x");
    assert_eq!(read("jdbc:postgresql://h/d?options=-c+a=1").options.unwrap().reveal(), "-c a=1");
    assert_eq!(read("jdbc:postgresql://h/d?ssl=true").ssl_mode, Some(SslMode::VerifyFull));
    assert_eq!(read("postgres://h/d?sslmode=require&ssl=true").ssl_mode, Some(SslMode::Require));
}

#[test]
fn invalid_urls_are_rejected_without_showing_the_password() {
    for url in [
        "postgres://h:0/d",
        "host=h dbname=d password=secret",
        "postgres://h,/d",
        "postgres://me:sec/ret@h/d",
        "postgres://me:1?cret@h/d",
        "postgres://me:se#cret@h/d",
        "postgres://h/d?sslmode=secret",
        "postgres://h/d?channel_binding=maybe",
        "postgres://h/d?target_session_attrs=standby",
        "postgres://h/d?gssencmode=require",
        "postgres://h/d?scram_client_key=secret",
        "postgres://h/d?sslaccept=strict&sslmode=disable",
        "jdbc:postgresql://h/d?sslfactory=com.example.Secret",
        "jdbc:postgresql://h/d?socketFactory=com.example.Secret",
        "jdbc:aws-wrapper:postgresql://h/d?wrapperPlugins=failover,iam",
    ] {
        let refused = parse(url).unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::InvalidArgument, "{url}");
        assert!(!refused.to_string().contains("cret"), "{refused}");
    }
}

#[test]
fn jdbc_settings_are_followed_where_they_decide_trust() {
    let factory = "sslfactory=org.postgresql.ssl";
    for (query, mode) in [
        ("loggerLevel=OFF&autosave=conservative&characterEncoding=UTF-8".to_owned(), None),
        ("wrapperPlugins=iam,efm2&password_file=token&ssl".to_owned(), Some(SslMode::VerifyFull)),
        (format!("ssl=true&{factory}.NonValidatingFactory"), Some(SslMode::Require)),
        (format!("{factory}.NonValidatingFactory&sslmode=verify-ca"), Some(SslMode::VerifyCa)),
        (format!("{factory}.DefaultJavaSSLFactory&sslmode=require"), Some(SslMode::VerifyFull)),
    ] {
        for scheme in ["jdbc:postgresql", "jdbc:aws-wrapper:postgresql"] {
            assert_eq!(read(&format!("{scheme}://h/d?{query}")).ssl_mode, mode, "{query}");
        }
    }
}

/// What `PQconndefaults` of libpq 18 lists, and `requiressl`, each with a value other than its
/// default.
const LIBPQ_18_PARAMETERS: &str = "service=shop user=u password=p passfile=f channel_binding=require \
    connect_timeout=1 dbname=d host=h hostaddr=::1 port=1 client_encoding=LATIN1 options=o \
    application_name=a fallback_application_name=a keepalives=0 keepalives_idle=1 \
    keepalives_interval=1 keepalives_count=1 tcp_user_timeout=1 sslmode=require \
    sslnegotiation=direct sslcompression=1 sslcert=f sslkey=f sslcertmode=require sslpassword=p \
    sslrootcert=f sslcrl=f sslcrldir=f sslsni=0 requirepeer=u require_auth=md5 \
    min_protocol_version=3.2 max_protocol_version=3.2 ssl_min_protocol_version=TLSv1.3 \
    ssl_max_protocol_version=TLSv1.2 gssencmode=require krbsrvname=k gsslib=gssapi gssdelegation=1 \
    replication=true target_session_attrs=standby load_balance_hosts=random scram_client_key=k \
    scram_server_key=k oauth_issuer=i oauth_client_id=i oauth_client_secret=s oauth_scope=s \
    sslkeylogfile=f requiressl=1";

#[test]
fn each_parameter_of_libpq_does_the_same_from_every_source() {
    let effect = |url: PostgresUrl| PostgresUrl {
        in_url: Vec::new(),
        service: None,
        password_origin: None,
        ..url
    };
    let unchanged = effect(read("postgres://"));
    assert_eq!(LIBPQ_18_PARAMETERS.split(' ').count(), LIBPQ.len());
    // The service is one of the sources here.
    for pair in LIBPQ_18_PARAMETERS.split(' ').skip(1) {
        let (name, value) = pair.split_once('=').unwrap();
        let (_, variable, rule) = *LIBPQ.iter().find(|row| row.0 == name).unwrap();
        let mut results = vec![
            (name, try_read(&format!("postgres://?{pair}"), &[])),
            (name, try_service("postgres://", pair, &[])),
        ];
        if !variable.is_empty() {
            results.push((variable, try_read("postgres://", &[(variable, value)])));
        }
        let first = results[0].1.clone().map(effect).ok();
        for (source, result) in results {
            match (rule, result.map(effect)) {
                (Rule::Applied(_), Ok(url)) => {
                    assert!(url != unchanged && Some(url) == first, "{source}");
                }
                (Rule::Harmless, Ok(url)) => assert_eq!(url, unchanged, "{source}"),
                (Rule::Refused(..), Err(error)) => assert!(error.what().contains(source)),
                (_, result) => panic!("{source}: {result:?}"),
            }
        }
    }
}

#[test]
fn the_order_of_parameters_makes_no_difference() {
    let is_taken = |pair: &&str| parse(&format!("postgres://?{pair}")).is_ok();
    let others = ["ssl=true", "sslaccept=strict", "tls_ca=ca", "password_file=f"];
    let pairs: Vec<_> = LIBPQ_18_PARAMETERS.split(' ').chain(others).filter(is_taken).collect();
    let reversed: Vec<_> = pairs.iter().copied().rev().collect();
    let read = |pairs: &[&str]| parse(&format!("postgres://h:7?{}", pairs.join("&"))).unwrap();
    assert_eq!(read(&pairs), read(&reversed));
}

#[test]
fn each_name_is_in_the_table_once() {
    let ignored = IGNORED.iter().flat_map(|names| names.split(' '));
    let names: Vec<_> = LIBPQ.iter().chain(NON_LIBPQ).map(|row| row.0).chain(ignored).collect();
    let found: std::collections::BTreeSet<_> = names.iter().map(|name| table::find(name)).collect();
    assert_eq!(found.len(), names.len());
}

#[test]
fn the_docs_show_the_table() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/libpq.md");
    let page = std::fs::read_to_string(path).unwrap();
    for (name, variable, rule) in LIBPQ {
        let row = page.lines().filter(|line| line.starts_with("| `")).find_map(|line| {
            let cells: Vec<_> = line.split('|').map(str::trim).collect();
            (cells.len() == 5 && cells[1].contains(&format!("`{name}`"))).then_some(cells)
        });
        let row = row.unwrap_or_else(|| panic!("{name} has no row"));
        assert!(variable.is_empty() || row[2].contains(&format!("`{variable}`")), "{variable}");
        let verdict = match rule {
            Rule::Applied(_) => "followed",
            Rule::Harmless => "ignored",
            Rule::Refused(..) => "refused",
        };
        assert!(row[3].starts_with(verdict), "{name} is {verdict}");
    }
    for (name, ..) in NON_LIBPQ {
        assert!(page.contains(&format!("`{name}")), "{name}");
    }
}

#[test]
fn a_demand_for_tls_is_not_undone_by_a_setting_that_libpq_lacks() {
    for demand in [("PGSSLMODE", "require"), ("PGSSLMODE", "verify-full"), ("PGREQUIRESSL", "1")] {
        for flag in ["ssl=false", "ssl=0"] {
            let refused = try_read(&format!("postgres://h/d?{flag}"), &[demand]).unwrap_err();
            assert!(refused.to_string().contains("ssl=false"), "{refused}");
        }
    }
    assert!(try_service("postgres://h/d?ssl=false", "sslmode=verify-full", &[]).is_err());
    let off = read_with("postgres://h/d?ssl=false", &[("PGSSLMODE", "prefer")]);
    assert_eq!(off.ssl_mode, Some(SslMode::Disable));
    let required = try_service("postgres://h/d", "requiressl=1", &[("PGSSLMODE", "disable")]);
    assert_eq!(required.unwrap().ssl_mode, Some(SslMode::Require));
}

#[test]
fn an_empty_trust_file_parameter_is_rejected_if_its_variable_is_set() {
    for name in TRUST_FILES {
        let (url, variable) =
            (format!("postgres://h/d?{name}="), format!("PG{}", name.to_uppercase()));
        let refused = try_read(&url, &[(&variable, "file")]).unwrap_err();
        assert!(refused.to_string().contains(name), "{refused}");
        assert!(try_read(&url, &[]).is_ok());
    }
}
