//! Windows has no forks, and no program closes all of its handles. So a process has one generation,
//! and everything in it is its own.

#[expect(clippy::unnecessary_wraps, reason = "it can fail on Unix")]
pub(crate) fn open_sentinel() -> std::io::Result<()> {
    Ok(())
}

pub(crate) fn are_descriptors_closed() -> bool {
    false
}

pub(crate) fn detect_closed_descriptors() {}

/// The generation of this process, which never changes on Windows.
pub fn generation() -> u64 {
    1
}

pub(crate) fn watch() {}

/// Does nothing: no child inherits our handles.
#[derive(Debug)]
pub(crate) struct Inherited;

impl Inherited {
    pub(crate) fn register<T>(_: T) -> Self {
        Self
    }
}

/// A value that belongs to this process. Without forks, that is every value.
#[derive(Clone, Debug)]
pub(crate) struct ProcessLocal<T>(T);

#[expect(clippy::unnecessary_wraps, reason = "a forked child has none on Unix")]
impl<T> ProcessLocal<T> {
    pub(crate) fn new(value: T) -> Self {
        Self(value)
    }

    pub(crate) fn get(&self) -> Option<&T> {
        Some(&self.0)
    }

    pub(crate) fn get_mut(&mut self) -> Option<&mut T> {
        Some(&mut self.0)
    }
}
