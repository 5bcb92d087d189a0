//! `FencedFile` on a real file system.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use fencelock::{ErrorKind, FencedFile, LossReason};
use fencelock_testserver::create_dir;

/// No lock is held: the growing tokens alone have to keep the writers apart.
#[test]
fn racing_writers_lose_no_update() {
    let folder = create_dir();
    let (path, fences, written) = (folder.join("count"), AtomicU64::new(1), AtomicU64::new(0));
    let add_one = || {
        let file = FencedFile::with_fence(&path, fences.fetch_add(1, Ordering::SeqCst))?;
        let mut content = file.read()?.unwrap_or_default();
        content.push(b'.');
        file.replace(&content)
    };
    let write = || {
        for _ in 0..100 {
            match add_one() {
                Ok(()) => drop(written.fetch_add(1, Ordering::SeqCst)),
                Err(error) => assert_eq!(error.loss(), Some(LossReason::Refused), "{error}"),
            }
        }
    };
    thread::scope(|scope| drop([(); 4].map(|()| scope.spawn(write))));
    add_one().unwrap();
    assert_eq!(fs::metadata(&path).unwrap().len(), written.into_inner() + 1);
    assert_eq!(fs::read_dir(folder.join("count.fence")).unwrap().count(), 1);
    fs::remove_dir_all(folder).unwrap();
}

#[test]
fn opening_again_does_not_revive_an_old_handle() {
    let folder = create_dir();
    let open = |fence| FencedFile::with_fence(folder.join("a"), fence);
    let old = open(9).unwrap();
    open(10).unwrap();
    assert_eq!(open(9).unwrap_err().kind(), ErrorKind::Lost);
    assert_eq!(old.replace(b"late").unwrap_err().kind(), ErrorKind::Lost);
    // Two handles of one holder both work.
    for file in [open(11).unwrap(), open(11).unwrap()] {
        file.replace(b"new").unwrap();
    }
    fs::remove_dir_all(folder).unwrap();
}

#[test]
fn a_link_and_its_target_share_one_fence_and_permissions_stay() {
    let folder = create_dir();
    let (link, target) = (folder.join("link"), folder.join("target"));
    symlink("target", &link).unwrap();
    let by_link = FencedFile::with_fence(&link, 1).unwrap();
    by_link.replace(b"one").unwrap();
    fs::set_permissions(&target, Permissions::from_mode(0o640)).unwrap();

    FencedFile::with_fence(&target, 2).unwrap().replace(b"two").unwrap();
    assert_eq!(by_link.replace(b"late").unwrap_err().kind(), ErrorKind::Lost);
    assert!(link.is_symlink() && fs::read(&link).unwrap() == b"two");
    assert_eq!(fs::metadata(&target).unwrap().permissions().mode() & 0o777, 0o640);
    fs::remove_dir_all(folder).unwrap();
}

#[test]
fn a_bad_path_or_fence_is_refused_and_leaves_nothing() {
    let folder = create_dir();
    symlink("loop", folder.join("loop")).unwrap();
    for (name, fence) in
        [("", 1), ("missing/a", 1), ("loop", 1), ("a\0", 1), ("a", 0), ("a", 1 << 53)]
    {
        let error = FencedFile::with_fence(folder.join(name), fence).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidArgument, "{name:?}: {error}");
    }
    assert_eq!(fs::read_dir(&folder).unwrap().count(), 1);
    fs::remove_dir_all(folder).unwrap();
}
