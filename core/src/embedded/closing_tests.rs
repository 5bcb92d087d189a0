//! A client that has ended leaves no files beside the store, even if the process exits at once.

use std::path::PathBuf;
use std::sync::Barrier;
use std::task::{Context, Wake, Waker};

use super::*;

/// A client of a new store, and the store's folder.
fn new_store(name: &str) -> (Store, PathBuf) {
    let folder = std::env::temp_dir().join(format!("fl-{name}-{}", std::process::id()));
    std::fs::create_dir_all(&folder).unwrap();
    let options = ClientOptions::new();
    let location = StoreLocation::new(Some(&folder.join("locks")), false, &options).unwrap();
    (Store::new(&Arc::new(location), &options, "client".to_owned(), Arc::new(drop)), folder)
}

fn process_files(folder: &std::path::Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder.join("locks.d")).unwrap();
    let paths = entries.map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|it| it == "alive" || it == "sock")).collect()
}

/// Stops the waking thread between two waits of the test, as a scheduler may.
struct Preempting(Barrier);

impl Wake for Preempting {
    fn wake(self: Arc<Self>) {
        self.0.wait();
        self.0.wait();
    }
}

#[test]
fn the_thread_that_opened_the_store_does_not_keep_it_open() {
    let (store, folder) = new_store("opener");
    let deadline = Moment::now() + Duration::from_secs(60);
    let preempting = Arc::new(Preempting(Barrier::new(2)));
    let waker = Waker::from(preempting.clone());
    let mut connect = Box::pin(store.request(Request::Connect, deadline));
    let registry = Registry::current();
    // Delay the opening until the request has its waker.
    let opening = registry.opening.lock(deadline).unwrap();
    assert!(connect.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
    drop(opening);

    preempting.0.wait();
    assert_eq!(process_files(&folder).len(), 2);
    drop((connect, store));
    let left = process_files(&folder);
    preempting.0.wait();

    assert!(left.is_empty(), "{left:?}");
    std::fs::remove_dir_all(folder).unwrap();
}

#[test]
fn a_request_does_not_open_the_store_after_a_close() {
    let (store, folder) = new_store("late-open");
    let deadline = Moment::now() + Duration::from_secs(60);
    let opened = Registry::current().open(&store.core.location, deadline).ok().unwrap();
    store.close();

    assert!(store.core.attach(opened).is_err());

    assert_eq!(process_files(&folder), Vec::<PathBuf>::new());
    std::fs::remove_dir_all(folder).unwrap();
}
