//! The description of a lock before it is acquired, and its validation.

use std::sync::{Arc, OnceLock};

use super::Shared;
use crate::base::error::Result;
use crate::base::options::{LockOptions, check_name};
use crate::decisions::{done_markers, machine};

/// A lock's name and options, shared by the clones of a [`Lock`].
#[derive(Clone)]
pub(crate) struct LockDescription {
    pub(crate) shared: Arc<Shared>,
    pub(crate) lock: Arc<machine::Lock>,
    /// The locks of other clients that are acquired together with this one, all or none.
    pub(crate) others: Vec<Arc<Self>>,
    /// The cached result of validating the name and the options.
    checked: OnceLock<Result<()>>,
}

impl LockDescription {
    pub(crate) fn new(shared: Arc<Shared>, name: Arc<str>, options: LockOptions) -> Self {
        let lock = Arc::new(machine::Lock::single(name, options));
        Self { shared, lock, others: Vec::new(), checked: OnceLock::new() }
    }

    /// Describes a single lock with this one's client and options, and another name.
    pub(crate) fn with_name(&self, name: &str) -> Self {
        let mut lock = machine::Lock::clone(&self.lock);
        lock.name = name.into();
        let (shared, lock) = (self.shared.clone(), Arc::new(lock));
        Self { shared, lock, others: Vec::new(), checked: OnceLock::new() }
    }

    /// Changes the options, and clears the cached validation.
    pub(crate) fn set(&mut self, change: impl FnOnce(&mut LockOptions)) {
        change(Arc::make_mut(&mut Arc::make_mut(&mut self.lock).options));
        self.checked = OnceLock::new();
    }

    pub(crate) fn with_validation(mut self, checked: Result<()>) -> Self {
        self.checked = checked.into();
        self
    }

    /// The lock's name; `None` if several locks are acquired together.
    pub(crate) fn sole_name(&self) -> Option<&str> {
        (self.others.is_empty() && self.lock.names().count() == 1).then_some(&*self.lock.name)
    }

    pub(crate) fn check(&self) -> Result<()> {
        self.checked.get_or_init(|| self.validate()).clone()
    }

    fn validate(&self) -> Result<()> {
        let (shared, name, options) = (&self.shared, &self.lock.name, &self.lock.options);
        check_name(shared.prefix(), name)?;
        let checked = options.check().and_then(|()| {
            options.check_adoption(shared.prefix(), name)?;
            // A closed client reports `Closed` at the acquire, not here.
            let Ok(session) = shared.session() else { return Ok(()) };
            if options.once.is_some() {
                check_name(shared.prefix(), &done_markers::mark_of(name))?;
            }
            let backend = session.transport.capabilities();
            options.check_support(backend.expiries)?;
            (backend.check_options)(options)
        });
        checked.map_err(|error| error.at(name))
    }
}
