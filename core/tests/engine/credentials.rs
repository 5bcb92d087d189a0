//! A credentials function that hangs or panics. The scenarios have the rotations.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, mpsc};
use std::time::Duration;

use fencelock::blocking::Client;
use fencelock::{ClientOptions, Credentials, ErrorKind};

use crate::common::{Stage, eventually};

#[test]
fn a_function_that_hangs_costs_no_lease() {
    let stage = Stage::new();
    stage.query::<()>("ACL SETUSER app on >secret ~* &* +@all");
    let ((_keep_hanging, hang), (report, reports)) = (mpsc::channel::<()>(), mpsc::channel());
    let (hang, was_called) = (Mutex::new(hang), AtomicBool::new(false));
    let options = ClientOptions::new().credentials(move || {
        if was_called.swap(true, Ordering::SeqCst) {
            report.send(std::thread::current().name().map(str::to_owned)).unwrap();
            hang.lock().unwrap().recv()?;
        }
        Ok::<_, mpsc::RecvError>(Credentials::new("app", "secret"))
    });
    let client = Client::connect_with(&stage.url(), options).unwrap();
    let lease = client.lock("a").ttl(Duration::from_secs(300)).acquire().unwrap();
    let mut thread = None;
    eventually("a new connection calls the function", || {
        stage.query::<u64>("CLIENT KILL USER app");
        drop(lease.renew());
        thread = reports.try_recv().ok();
        thread.is_some()
    });
    assert_eq!(thread.flatten().as_deref(), Some("fencelock-login"));
    eventually("the last credentials serve", || lease.renew().is_ok());
    lease.release().unwrap();
}

#[test]
fn a_function_that_panics_fails_the_connect() {
    let stage = Stage::new();
    // `panic!` may print a backtrace, which can take longer than the function is given.
    let function = || -> Result<_, String> { std::panic::resume_unwind(Box::new("no token")) };
    let options = ClientOptions::new().credentials(function);
    let error = Client::connect_with(&stage.url(), options).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    assert!(error.to_string().contains("the credentials function failed"), "{error}");
}

#[test]
fn the_url_needs_no_password_beside_a_function() {
    let stage = Stage::new();
    stage.query::<()>("ACL SETUSER app on >secret ~* &* +@all");
    let url = stage.url().replace("//", "//app@");
    assert_eq!(Client::connect(&url).unwrap_err().kind(), ErrorKind::InvalidArgument);
    let function = || Ok::<_, String>(Credentials::new("", "secret"));
    let client = Client::connect_with(&url, ClientOptions::new().credentials(function)).unwrap();
    client.lock("a").acquire().unwrap().release().unwrap();
    assert!(stage.query::<String>("CLIENT LIST").contains("user=app"));
}
