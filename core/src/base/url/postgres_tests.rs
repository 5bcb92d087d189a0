use super::*;
use crate::base::error::ErrorKind;

fn read_with(url: &str, variables: &[(&str, &str)]) -> PostgresUrl {
    let variable = |name: &str| {
        variables.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned())
    };
    parse(url).unwrap().unwrap().completed(variable).unwrap()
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
        ("postgres://%2FRun%2Fpg:7/d", "%2FRun%2Fpg:7"),
        ("postgres://localhost:7/d?host=/cloudsql/p:r:I", "%2Fcloudsql%2Fp%3Ar%3AI:7"),
        ("postgres://:7/d", ":7"),
    ] {
        assert_eq!(read(url).to_string(), format!("postgres://{shown}/d"), "{url}");
    }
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
    let wrong = PostgresUrl::default().completed(|name| (name == "PGPORT").then(|| "x".to_owned()));
    assert!(wrong.unwrap_err().to_string().contains("PGPORT"));
    let service =
        PostgresUrl::default().completed(|name| (name == "PGSERVICE").then(|| "x".to_owned()));
    assert!(service.unwrap_err().to_string().contains("PGSERVICE"));
}

#[test]
fn the_parameters_of_hosted_services_are_understood() {
    let url = read("postgres://h/d?sslmode=require&channel_binding=require&options=endpoint%3Dx");
    assert_eq!((url.ssl_mode, url.binding), (Some(SslMode::Require), Some(Binding::Require)));
    assert_eq!(url.options.unwrap().reveal(), "endpoint=x");
    assert_eq!(read("jdbc:postgresql://h/d?options=-c+a=1").options.unwrap().reveal(), "-c a=1");
    assert_eq!(read("jdbc:postgresql://h/d?ssl=true").ssl_mode, Some(SslMode::VerifyFull));
    assert_eq!(read("postgres://h/d?sslmode=require&ssl=true").ssl_mode, Some(SslMode::Require));
    assert!(read("postgres://h/d?sslrootcert=system").system_roots);
}

#[test]
fn what_is_not_known_is_refused_without_repeating_a_password() {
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
        "postgres://h/d?sslcrl=revoked.pem",
        "postgres://h/d?service=shop",
    ] {
        let refused = parse(url).unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::InvalidArgument, "{url}");
        assert!(!refused.to_string().contains("cret"), "{refused}");
    }
}
