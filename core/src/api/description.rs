//! The description of a lock before it is acquired.

use std::sync::{Arc, OnceLock};

use crate::base::error::Result;
use crate::base::options::LockOptions;
use crate::client::Lock;
use crate::native::Shared;

/// A lock's name and options, shared by the clones of a [`Lock`](crate::Lock).
#[derive(Clone)]
pub(crate) struct LockDescription {
    pub(crate) shared: Arc<Shared>,
    pub(crate) lock: Arc<Lock>,
    /// The locks of other clients that are acquired together with this one, all or none.
    pub(crate) others: Vec<Arc<Self>>,
    /// The cached result of validating the name and the options.
    checked: OnceLock<Result<()>>,
}

impl LockDescription {
    pub(crate) fn new(shared: Arc<Shared>, lock: Lock) -> Self {
        Self { shared, lock: Arc::new(lock), others: Vec::new(), checked: OnceLock::new() }
    }

    /// Describes a single lock with this one's client and options, and another name.
    pub(crate) fn with_name(&self, name: &str) -> Self {
        let mut lock = Lock::clone(&self.lock);
        lock.name = name.into();
        Self::new(self.shared.clone(), lock)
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
        self.checked.get_or_init(|| self.shared.settings.check_lock(&self.lock)).clone()
    }
}
