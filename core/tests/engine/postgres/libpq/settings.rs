//! Parameters, variables, service files and passwords.

use std::io::{Read, Write};
use std::net::TcpListener;

use fencelock::blocking::Client;

use super::{Connects, Fixture, Refuses, Warns};

#[test]
fn a_demand_for_encryption_counts_from_every_source_and_in_any_order() {
    let mut test = Fixture::plain();
    let no_tls = Refuses("does not speak TLS");
    test.write("services", "[other]\nsslmode=disable\n[shop]\nsslmode=require\nsslmode=disable\n");
    test.expect_both("", "", Connects);
    test.expect_both("", "PGREQUIRESSL=1", no_tls);
    test.expect_both("", "PGREQUIRESSL=1 PGSSLMODE=prefer", Connects);
    test.expect_both("requiressl=1", "", no_tls);
    test.expect_both("sslmode=disable&ssl=true", "", no_tls);
    test.expect_both("", "PGSERVICE=shop PGSERVICEFILE=services PGSSLMODE=disable", no_tls);
    test.expect_both("service=shop&sslmode=prefer", "PGSERVICEFILE=services", Connects);
    test.expect_both("", "PGGSSENCMODE=require", Refuses("PGGSSENCMODE"));
    test.expect_both("gssencmode=require&gssencmode=disable", "PGGSSENCMODE=require", Connects);
    test.expect_both("", "PGTARGETSESSIONATTRS=standby", Refuses("PGTARGETSESSIONATTRS"));
    test.expect_both_since(
        16,
        &test.url("sslmode=disable&sslrootcert=system"),
        "",
        Refuses("sslrootcert"),
    );
    test.expect_both_since(17, &test.url(""), "PGSSLNEGOTIATION=direct", Refuses("sslnegotiation"));
}

#[test]
fn services_and_addresses_choose_the_server() {
    let mut test = Fixture::plain();
    let port = test.server.port();
    let service = format!("host=localhost\nport={port}\n# comment\n user=app \ndbname=postgres");
    test.write("pg_service.conf", &format!("[shop]\n{service}\npassword=canary\n"));
    test.expect_both_since(0, "postgres://?service=shop", "", Connects);
    test.write(".pg_service.conf", "[shop]\ngssencmode=require\n[odd]\ncanary=1\n");
    test.expect_both("", "PGSERVICE=shop", Refuses("gssencmode"));
    test.expect_both("", "PGSERVICE=odd", Refuses("line 4"));
    test.expect_both("", "PGSERVICE=none", Refuses("\"none\""));
    // No server has its socket in that folder.
    test.expect_both(&format!("host={}", test.home.display()), "PGHOSTADDR=127.0.0.1", Connects);
    test.expect_both("hostaddr=127.0.0.1,127.0.0.1", "", Refuses("hostaddr"));
}

#[test]
fn require_auth_limits_the_login_methods() {
    let mut test = Fixture::plain();
    let refused = Refuses("require_auth");
    for (method, allowed, forbidden) in [
        ("scram-sha-256", "md5,scram-sha-256", "!scram-sha-256"),
        ("password", "!md5,!none", "scram-sha-256"),
        ("trust", "!password", "scram-sha-256"),
        ("trust", "none", "!none"),
    ] {
        test.server.set_hba(&[&format!("host all app 127.0.0.1/32 {method}")]);
        test.expect_both_since(16, &test.url(&format!("require_auth={allowed}")), "", Connects);
        test.expect_both_since(16, &test.url(""), &format!("PGREQUIREAUTH={forbidden}"), refused);
    }
    test.expect_both_since(16, &test.url(""), "PGREQUIREAUTH=none,!md5", Refuses("PGREQUIREAUTH"));
}

#[test]
fn a_forbidden_request_for_the_password_gets_no_reply() {
    for request in [&b"R\0\0\0\x08\0\0\0\x03"[..], b"R\0\0\0\x0c\0\0\0\x05salt"] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let server = std::thread::spawn(move || {
            let (mut socket, mut length) = (listener.accept().unwrap().0, [0; 4]);
            socket.read_exact(&mut length).unwrap();
            socket.read_exact(&mut vec![0; u32::from_be_bytes(length) as usize - 4]).unwrap();
            socket.write_all(request).unwrap();
            let mut kind = [0];
            socket.read_exact(&mut kind).ok().map(|()| kind[0])
        });
        let query = "sslmode=disable&require_auth=scram-sha-256";
        let error = Client::connect(&format!("postgres://app:canary@{address}/shop?{query}"));
        assert_eq!(error.unwrap_err().kind(), fencelock::ErrorKind::Denied);
        assert_ne!(server.join().unwrap(), Some(b'p'));
    }
}

#[test]
fn requirepeer_names_the_owner_of_a_socket() {
    let mut test = Fixture::plain();
    let (folder, port) = (test.server.socket_dir().display(), test.server.port());
    let url = format!("postgres://app@/postgres?host={folder}&port={port}");
    let mut owner = std::process::Command::new("ls");
    let listed = owner.arg("-ld").arg(test.server.socket_dir()).output().unwrap().stdout;
    let owner = String::from_utf8(listed).unwrap().split_whitespace().nth(2).unwrap().to_owned();
    test.expect_both_since(0, &format!("{url}&requirepeer={owner}"), "", Connects);
    test.expect_both_since(0, &url, "PGREQUIREPEER=somebody", Refuses("requirepeer"));
    test.expect_both("", "PGREQUIREPEER=somebody", Connects);
}

#[test]
fn missing_files_stop_only_a_client_that_needs_them() {
    let mut test = Fixture::with_tls();
    test.expect_both("", "PGSSLCERT=none.crt", Connects);
    test.expect_both("", "PGSSLKEY=none.key", Connects);
    test.expect_both("sslcert=none.crt&sslkey=none.key", "", Connects);
    test.expect_both("", "PGSSLROOTCERT=none.crt", Warns("none.crt"));
    test.expect_both("sslmode=require&sslrootcert=none.crt", "", Warns("none.crt"));
    test.expect_both("sslmode=verify-ca", "PGSSLROOTCERT=none.crt", Refuses("none.crt"));
    test.expect_both(
        "sslmode=verify-ca&sslrootcert=root.crt",
        "PGSSLCRL=none.crl",
        Warns("none.crl"),
    );
    test.write(".pgpass", "LocalHost:*:*:app:canary\n");
    test.expect_both_since(
        0,
        &test.url("").replace(":canary@localhost", "@LocalHost"),
        "",
        Connects,
    );
}

#[test]
fn tls_versions_and_negotiation_are_followed() {
    let mut test = Fixture::with_tls();
    let (old, new) = ("PGSSLMAXPROTOCOLVERSION=TLSv1.2", "PGSSLMINPROTOCOLVERSION=TLSv1.3");
    test.expect_both("sslmode=require", old, Connects);
    test.expect_both(
        "sslmode=require",
        &format!("{old} {new}"),
        Refuses("ssl_max_protocol_version"),
    );
    test.expect_both("ssl_min_protocol_version=1.3", "", Refuses("ssl_min_protocol_version"));
    test.set("ssl_min_protocol_version", "TLSv1.3");
    test.expect_both("sslmode=require", old, Refuses("no TLS version in common"));
    test.expect_both("sslmode=require&ssl_min_protocol_version=TLSv1.2", new, Connects);
    let is_new = "SELECT current_setting('server_version_num')::int >= 170000";
    let is_new = test.server.session("postgres").truth(is_new);
    let verdict = if is_new { Connects } else { Refuses("sslnegotiation") };
    test.expect_both_since(17, &test.url("sslmode=require&sslnegotiation=direct"), "", verdict);
}

#[test]
fn a_failed_handshake_ends_in_plain_text_only_with_a_warning() {
    let mut test = Fixture::with_tls();
    test.set("ssl_ecdh_curve", "secp521r1");
    test.expect_both("", "", Warns("without encryption"));
    test.expect_fencelock(&test.url("sslmode=require"), "", Refuses("P-521"));
}

#[test]
fn passwords_are_prepared_as_the_server_prepares_them() {
    let test = Fixture::plain();
    // The server leaves the last four as they are, as SASLprep forbids them.
    let prepared = ["5\u{b5}m", "m\u{b2}", "a\u{a0}b", "cafe\u{301}", "a\u{ad}b"];
    let forbidden = ["\u{b5}\u{1f600}", "\u{ad}", "\u{1d43}", "a\u{340}"];
    for password in prepared.into_iter().chain(forbidden) {
        test.server.session("postgres").run(&format!("ALTER ROLE app PASSWORD '{password}'"));
        let escaped: Vec<_> = password.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let connected = Client::connect(&test.url("").replace("canary", &escaped.concat()));
        assert!(connected.is_ok(), "{password:?}: {connected:?}");
    }
}

#[test]
fn an_expired_token_is_replaced_through_password_file() {
    let test = Fixture::plain();
    test.write("token", "canary");
    let query = format!("password_file={}", test.home.join("token").display());
    let fixed = Client::connect(&test.url("")).unwrap();
    let fresh = Client::connect(&test.url(&query).replace(":canary", "")).unwrap();
    test.write("token", "next");
    test.server.session("postgres").run("ALTER ROLE app PASSWORD 'next'");
    test.server.restart();
    fresh.lock("a").acquire().unwrap().release().unwrap();
    let error = fixed.lock("a").acquire().unwrap_err().to_string();
    assert!(error.contains("password_file"), "{error}");
}

#[test]
fn a_refused_password_says_where_it_came_from() {
    let mut test = Fixture::plain();
    test.write("token", "wrong");
    test.write("logins", "*:*:*:app:canary \n");
    test.write(".pgpass", "*:*:*:app:wrong\n");
    test.write("services", "[shop]\npassword=wrong\n[bare]\nuser=app\n");
    for (query, variables, origin) in [
        ("password=wrong", "PGPASSWORD=canary", "came from the URL"),
        ("password_file=token", "PGPASSWORD=canary", "came from the file token"),
        ("", "PGPASSFILE=logins", "came from the file logins"),
        ("", "", "/.pgpass;"),
        ("service=shop", "PGSERVICEFILE=services PGPASSWORD=canary", "came from the file services"),
        ("service=bare", "PGSERVICEFILE=services PGPASSWORD=wrong", "variable PGPASSWORD"),
    ] {
        test.expect_fencelock(&test.url(query).replace(":canary", ""), variables, Refuses(origin));
    }
    let wrong = || Ok::<_, String>(fencelock::Credentials::new("", "wrong"));
    let options = fencelock::ClientOptions::new().credentials(wrong);
    let error = Client::connect_with(&test.url(""), options).unwrap_err().to_string();
    assert!(error.contains("came from the credentials function"), "{error}");
}
