//! The error code, the first word of an error reply. Clients act on it, and errors are counted by it.

macro_rules! reasons {
    ($($(#[$doc:meta])* $reason:ident = $word:literal,)*) => {
        /// What kind of error a reply is.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum Reason {
            $($(#[$doc])* $reason,)*
            /// An error code that is not in this list.
            Other,
        }

        impl Reason {
            /// All reasons, in the order of their discriminants.
            pub const ALL: &'static [Self] = &[$(Self::$reason,)* Self::Other];

            /// Returns the error code, such as `MOVED`.
            #[must_use]
            pub const fn word(self) -> &'static str {
                match self {
                    $(Self::$reason => $word,)*
                    Self::Other => "other",
                }
            }
        }
    };
}

reasons! {
    /// The slot is served elsewhere.
    Moved = "MOVED",
    /// The request did not run, and may be retried.
    TryAgain = "TRYAGAIN",
    /// Nobody serves the slot.
    ClusterDown = "CLUSTERDOWN",
    /// The request may or may not have been executed.
    Unknown = "UNKNOWN",
    /// A generic error, usually an invalid request.
    Err = "ERR",
    /// The value is of another type.
    WrongType = "WRONGTYPE",
    /// The keys are in several slots.
    CrossSlot = "CROSSSLOT",
    /// The memory limit is reached.
    OutOfMemory = "OOM",
    /// The disk is full.
    Misconf = "MISCONF",
    /// The client has not logged in.
    NoAuth = "NOAUTH",
    /// The client gave a wrong password.
    WrongPass = "WRONGPASS",
    /// The client requested a protocol version that does not exist.
    NoProto = "NOPROTO",
    /// A write was sent to the read-only port for replicas.
    Readonly = "READONLY",
    /// A transaction with a wrong command in it.
    ExecAbort = "EXECABORT",
    /// Too many sessions (which deduplicate retried writes) are open.
    SessionLimit = "SESSIONLIMIT",
}

impl Reason {
    /// Classifies an error reply by its first word.
    #[must_use]
    pub fn of(text: &[u8]) -> Self {
        let end = text.iter().position(|byte| !byte.is_ascii_uppercase());
        let word = &text[..end.unwrap_or(text.len())];
        let mut known = Self::ALL.iter().copied();
        known
            .find(|reason| reason.word().as_bytes() == word)
            .unwrap_or(Self::Other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_word_tells() {
        assert_eq!(Reason::of(b"MOVED 866 127.0.0.1:7001"), Reason::Moved);
        assert_eq!(Reason::of(b"ERR"), Reason::Err);
        assert_eq!(Reason::of(b"ERROR of another server"), Reason::Other);
        assert_eq!(Reason::of(b""), Reason::Other);
        for (number, reason) in Reason::ALL.iter().enumerate() {
            assert_eq!(*reason as usize, number);
        }
    }
}
