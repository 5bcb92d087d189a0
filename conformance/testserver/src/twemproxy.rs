//! A private twemproxy (`nutcracker`) in front of two servers.

use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::{Child, Command};

use crate::commands::wait_until;
use crate::{TestServer, create_dir, reserve_port};

/// A twemproxy that listens on a Unix socket. It stops when it is dropped.
#[derive(Debug)]
pub struct TestTwemproxy {
    child: Child,
    folder: PathBuf,
    _servers: [TestServer; 2],
}

impl TestTwemproxy {
    /// Starts the servers and the proxy, and waits until it listens.
    pub fn start() -> Self {
        let (servers, folder) = ([TestServer::start(), TestServer::start()], create_dir());
        let [first, second] = servers.each_ref().map(TestServer::port);
        let settings = format!(
            "locks:\n  listen: {}/socket\n  redis: true\n  servers:\n   - 127.0.0.1:{first}:1\n   - 127.0.0.1:{second}:1\n",
            folder.display()
        );
        let start = || {
            std::fs::write(folder.join("proxy.yml"), settings)?;
            let statistics = reserve_port().to_string();
            Command::new("nutcracker")
                .env("PATH", format!("{}:/usr/sbin", std::env::var("PATH").unwrap_or_default()))
                .args(["-c", "proxy.yml", "-o", "log", "-a", "127.0.0.1", "-s", &statistics])
                .current_dir(&folder)
                .spawn()
        };
        let child = start()
            .unwrap_or_else(|error| panic!("nutcracker can't start ({error}); run `make setup`"));
        let proxy = Self { child, folder, _servers: servers };
        wait_until("the proxy listens", || UnixStream::connect(proxy.socket()).is_ok());
        proxy
    }

    /// The path of the proxy's socket.
    pub fn socket(&self) -> PathBuf {
        self.folder.join("socket")
    }

    /// The URL for clients.
    pub fn url(&self) -> String {
        format!("unix://{}", self.socket().display())
    }
}

impl Drop for TestTwemproxy {
    fn drop(&mut self) {
        // The proxy may have ended by itself.
        let _ = self.child.kill().and_then(|()| self.child.wait());
        let _ = std::fs::remove_dir_all(&self.folder);
    }
}
