//! The error of a refused login names the origin of its password.

use fencelock::blocking::Client;
use fencelock::{ClientOptions, Credentials, ErrorKind};
use fencelock_testserver::TestServer;

#[test]
fn a_refused_password_says_where_it_came_from() {
    let server = TestServer::start();
    let sentinel = TestServer::start_sentinel();
    for one in [&server, &sentinel] {
        let rule = ["SETUSER", "default", "resetpass", ">right"];
        redis::cmd("ACL").arg(&rule).exec(&mut one.connection()).unwrap();
    }
    let folder = fencelock_testserver::create_dir();
    let file = folder.join("password").display().to_string();
    std::fs::write(&file, "canary").unwrap();
    let host = format!("127.0.0.1:{}", server.port());
    let sentinel_host = format!("127.0.0.1:{}", sentinel.port());
    let in_file = format!("the file {file}; check it for stray spaces or quotes");
    let function = || Ok::<_, String>(Credentials::new("", "canary"));
    let new = ClientOptions::new;
    for (url, options, origin) in [
        (format!("redis://:canary@{host}"), new(), "the URL"),
        (format!("redis://:canary@{host}?_optional_password"), new(), "the Redis client's"),
        (format!("redis://{host}?password_file={file}"), new(), &in_file),
        (format!("redis://:right@{host}"), new().credentials(function), "the credentials function"),
        (format!("redis+cluster://:canary@{host}"), new(), "the URL"),
        (format!("redis+sentinel://:canary@{sentinel_host}"), new(), "the URL"),
        (
            format!("redis+sentinel://:right@{sentinel_host}?sentinel_password=canary"),
            new(),
            "the URL's sentinel_password",
        ),
    ] {
        let Err(error) = Client::connect_with(&url, options) else { panic!("{url} connects") };
        let text = error.to_string();
        assert!(text.contains(&format!("the password came from {origin}")), "{url}: {text}");
        assert!(error.kind() == ErrorKind::Denied && !text.contains("canary"), "{url}: {text}");
    }
    std::fs::remove_dir_all(folder).unwrap();
}
