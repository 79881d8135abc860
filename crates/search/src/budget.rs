//! The work that one slice of a search may do, in units of about a nanosecond.

#[derive(Debug)]
pub(crate) struct Budget {
    allowed: u64,
    spent: u64,
}

impl Budget {
    /// Creates a budget of at least one work unit, so that every call with a budget makes progress.
    pub(crate) fn new(units: u64) -> Self {
        Self {
            allowed: units.max(1),
            spent: 0,
        }
    }

    pub(crate) fn spend(&mut self, units: u64) {
        self.spent += units;
    }

    #[must_use]
    pub(crate) fn is_spent(&self) -> bool {
        self.spent >= self.allowed
    }

    pub(crate) fn spent(&self) -> u64 {
        self.spent
    }
}
