//! The yes-or-no properties of a command: Redis's flags and ACL categories, and kvorum's own traits.

macro_rules! bits {
    ($(#[$doc:meta])* $name:ident { $($(#[$one:meta])* $bit:ident $(= $text:literal)?,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
        pub struct $name(u32);

        bits!(@consts $name, 0u32; $($(#[$one])* $bit,)*);

        impl $name {
            /// All members with their names, in the order in which Redis lists them.
            pub const NAMES: &'static [(Self, &'static str)] = &[$($((Self::$bit, $text),)?)*];

            pub const NONE: Self = Self(0);

            #[must_use]
            pub const fn with(self, other: Self) -> Self {
                Self(self.0 | other.0)
            }

            #[must_use]
            pub const fn without(self, other: Self) -> Self {
                Self(self.0 & !other.0)
            }

            #[must_use]
            pub const fn has(self, other: Self) -> bool {
                self.0 & other.0 == other.0
            }

            pub fn names(self) -> impl Iterator<Item = &'static str> + Clone {
                Self::NAMES
                    .iter()
                    .filter(move |(bit, _)| self.has(*bit))
                    .map(|(_, name)| *name)
            }
        }
    };
    (@consts $name:ident, $number:expr; $(#[$one:meta])* $bit:ident, $($rest:tt)*) => {
        impl $name {
            $(#[$one])*
            pub const $bit: Self = Self(1 << ($number));
        }
        bits!(@consts $name, $number + 1; $($rest)*);
    };
    (@consts $name:ident, $number:expr;) => {};
}

bits! {
    /// The flags that COMMAND reports.
    Flags {
        /// Changes the keyspace.
        WRITE = "write",
        /// Reads the keyspace.
        READONLY = "readonly",
        /// May need memory: refused at the memory limit.
        DENYOOM = "denyoom",
        /// An administrative command.
        ADMIN = "admin",
        /// A Pub/Sub command.
        PUBSUB = "pubsub",
        /// Not allowed in scripts.
        NOSCRIPT = "noscript",
        /// May block the client.
        BLOCKING = "blocking",
        /// Allowed while data is loading.
        LOADING = "loading",
        /// Allowed on a replica that lost its primary.
        STALE = "stale",
        /// MONITOR does not show this command, but shows the commands that it runs.
        SKIP_MONITOR = "skip_monitor",
        /// Not recorded in SLOWLOG.
        SKIP_SLOWLOG = "skip_slowlog",
        /// Not allowed while a replica loads a dataset from its primary.
        NO_ASYNC_LOADING = "no_async_loading",
        /// Constant or logarithmic time.
        FAST = "fast",
        /// Allowed before authentication.
        NO_AUTH = "no_auth",
        /// The command may come without any key.
        NO_MANDATORY_KEYS = "no_mandatory_keys",
        /// Allowed while a script runs.
        ALLOW_BUSY = "allow_busy",
        /// The command's keys are not at fixed positions.
        MOVABLEKEYS = "movablekeys",
    }
}

bits! {
    /// ACL categories.
    Categories {
        /// Commands on keys of any type.
        KEYSPACE = "@keyspace",
        READ = "@read",
        WRITE = "@write",
        SET = "@set",
        SORTEDSET = "@sortedset",
        LIST = "@list",
        HASH = "@hash",
        STRING = "@string",
        /// Bit operations on strings.
        BITMAP = "@bitmap",
        STREAM = "@stream",
        /// HyperLogLog commands.
        HYPERLOGLOG = "@hyperloglog",
        /// Geospatial commands.
        GEO = "@geo",
        /// Pub/sub commands.
        PUBSUB = "@pubsub",
        /// Administrative commands.
        ADMIN = "@admin",
        FAST = "@fast",
        /// Commands that are not fast.
        SLOW = "@slow",
        /// Commands that may block the client.
        BLOCKING = "@blocking",
        /// Commands that can harm data or service.
        DANGEROUS = "@dangerous",
        CONNECTION = "@connection",
        TRANSACTION = "@transaction",
        /// Scripts and functions.
        SCRIPTING = "@scripting",
        JSON = "@json",
        BLOOM = "@bloom",
        SEARCH = "@search",
    }
}

bits! {
    /// Properties that COMMAND does not report.
    Traits {
        /// The options BY and GET are patterns that name further keys.
        KEY_PATTERNS,
        /// Eviction does not count the command as a use of its keys.
        NO_TOUCH,
        /// The command changes nothing if its source keys are missing, so it can then be answered as a read.
        POLLS,
        /// The command may write a key in another database. That key's stored name, which includes its
        /// database, is then not among the arguments.
        HIDES_TARGET,
        /// A stateless command that scripts may call, since it replies the same in every release of kvorum.
        SAME_IN_ALL_RELEASES,
        /// A kvorum-specific command that takes no key, and gives no access to any key or ACL user.
        UNPRIVILEGED,
        /// The command can grant any ACL permission, so its caller must have them all. Its arguments are
        /// secret.
        GRANTS_RIGHTS,
        /// A key that the command names twice gets two keyspace notifications.
        EVENT_PER_MENTION,
        /// If the command removes a key, only `del` is notified, without the command's own event before it.
        ONLY_DEL_EVENT,
        /// A key that the command removes gets the command's event, and no `del` after it.
        NO_DEL_EVENT,
    }
}
