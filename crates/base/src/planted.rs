//! Deliberate (planted) bugs, which test the simulator's checkers.
//!
//! A checker that never fired proves nothing. In a debug build, or with the feature `planted`, a replica can
//! be given one [`Bug`]; the simulator must then catch it. Otherwise [`Planted`] has no size, `has` is the
//! constant `false`, and the buggy branches are compiled away.
//!
//! Each crate declares its own bugs in its module `bugs`, so a new one rebuilds no crate below it.

/// One planted bug, identified by its unique name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Bug(&'static str);

impl Bug {
    /// Creates a bug. Use [`bugs!`](crate::bugs) instead of calling this.
    #[must_use]
    pub const fn named(name: &'static str) -> Self {
        Self(name)
    }

    #[must_use]
    pub const fn name(self) -> &'static str {
        self.0
    }
}

/// Declares a list of bugs, and a constant for each.
#[macro_export]
macro_rules! bugs {
    (#[$list_doc:meta] $list:ident: $($(#[$doc:meta])* $bug:ident = $name:literal,)*) => {
        #[$list_doc]
        pub const $list: &[$crate::Bug] = &[$($bug,)*];
        $($(#[$doc])* pub const $bug: $crate::Bug = $crate::Bug::named($name);)*
    };
}

/// The deliberate bug, if any, that a test has planted in a component to check that the simulator finds it.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Planted {
    #[cfg(any(debug_assertions, feature = "planted"))]
    bug: Option<Bug>,
}

impl Planted {
    #[cfg(any(debug_assertions, feature = "planted"))]
    #[must_use]
    pub const fn with(bug: Bug) -> Self {
        Self { bug: Some(bug) }
    }

    #[cfg(any(debug_assertions, feature = "planted"))]
    #[inline]
    #[must_use]
    pub fn has(self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    /// Returns false: this build has no planted bugs.
    #[cfg(not(any(debug_assertions, feature = "planted")))]
    #[inline]
    #[must_use]
    pub const fn has(self, _: Bug) -> bool {
        false
    }
}
