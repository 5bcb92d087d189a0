//! A client of the crate `redis` is enough to connect.
#![cfg(feature = "redis")]
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use fencelock::blocking::Client;
use fencelock::{ClientOptions, ErrorKind, Pem, url_of};
use fencelock_testserver::{Authority, TestServer};
use redis::{Commands, ConnectionAddr, IntoConnectionInfo, RedisConnectionInfo};

use crate::common::Stage;

fn theirs(address: ConnectionAddr, settings: RedisConnectionInfo) -> redis::Client {
    redis::Client::open(address.into_connection_info().unwrap().set_redis_settings(settings))
        .unwrap()
}

fn assert_sees_our_lock(theirs: &redis::Client) {
    let lease = Client::try_from(theirs).unwrap().lock("a").acquire().unwrap();
    let value: String = theirs.get_connection().unwrap().get("a").unwrap();
    assert_eq!(value, lease.owner_token());
    lease.release().unwrap();
}

#[test]
fn address_login_and_database_are_taken_over() {
    let stage = Stage::new();
    assert_sees_our_lock(
        &redis::Client::open(stage.server.unix_url().replace("db=0", "db=2")).unwrap(),
    );
    let (user, password) = ("a:b@c", "/?#@:%41\u{e4}");
    stage.query::<()>(&format!("ACL SETUSER {user} on >{password} ~* &* +@all"));
    stage.query::<()>("ACL SETUSER default off");
    let settings = RedisConnectionInfo::default().set_username(user).set_password(password);
    let address = ConnectionAddr::Tcp("127.0.0.1".into(), stage.server.port());
    assert_sees_our_lock(&theirs(address, settings.set_db(3)));
}

#[test]
fn tls_is_taken_over_but_never_unchecked() {
    let authority = Authority::new();
    let server = TestServer::start_tls(&authority, &authority.issue(&["127.0.0.1"]), false);
    let port = server.tls_url().rsplit(':').next().unwrap().split('/').next().unwrap().parse();
    let secured = |insecure| {
        let (host, port) = ("127.0.0.1".into(), port.clone().unwrap());
        let address = ConnectionAddr::TcpTls { host, port, insecure, tls_params: None };
        theirs(address, RedisConnectionInfo::default())
    };
    let trusting = ClientOptions::new().tls_ca(Pem::file(authority.ca()));
    let client = Client::connect_with(&url_of(&secured(false)).unwrap(), trusting).unwrap();
    client.lock("a").acquire().unwrap().release().unwrap();
    let refused = fencelock::Client::try_from(secured(true)).unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::InvalidArgument);
    assert!(refused.to_string().contains("danger_accept_invalid_certs"), "{refused}");
}
