//! What is said of a lock before it is taken.

use std::sync::{Arc, OnceLock};

use super::Shared;
use crate::base::error::Result;
use crate::base::options::{LockOptions, check_name};
use crate::decisions::{machine, marks};

/// A lock's name and options, shared by the clones of a [`Lock`].
#[derive(Clone)]
pub(crate) struct LockDescription {
    pub(crate) shared: Arc<Shared>,
    pub(crate) lock: Arc<machine::Lock>,
    /// The locks that are taken with it, or none of them.
    pub(crate) others: Vec<Arc<Self>>,
    /// Whether it can be served, once somebody has asked.
    checked: OnceLock<Result<()>>,
}

impl LockDescription {
    pub(crate) fn new(shared: Arc<Shared>, name: Arc<str>, options: LockOptions) -> Self {
        let lock = Arc::new(machine::Lock::alone(name, options));
        Self { shared, lock, others: Vec::new(), checked: OnceLock::new() }
    }

    /// Changes its options.
    pub(crate) fn set(&mut self, change: impl FnOnce(&mut LockOptions)) {
        change(Arc::make_mut(&mut Arc::make_mut(&mut self.lock).options));
        self.checked = OnceLock::new();
    }

    pub(crate) fn known_as(mut self, checked: Result<()>) -> Self {
        self.checked = checked.into();
        self
    }

    pub(crate) fn check(&self) -> Result<()> {
        self.checked.get_or_init(|| self.find_fault()).clone()
    }

    fn find_fault(&self) -> Result<()> {
        let (shared, name, options) = (&self.shared, &self.lock.name, &self.lock.options);
        check_name(shared.prefix(), name)?;
        let checked = options.check().and_then(|()| {
            // A closed client tells that it is when the lock is acquired.
            let Ok(session) = shared.session() else { return Ok(()) };
            if options.once.is_some() {
                check_name(shared.prefix(), &marks::mark_of(name))?;
            }
            options.check_support(session.backend.expiry_support())?;
            session.backend.check_options(options)
        });
        checked.map_err(|error| error.at(name))
    }
}
