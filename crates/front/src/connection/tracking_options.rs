//! The options of CLIENT TRACKING. The error texts are those of Redis.

use kvorum_base::ConnId;
use kvorum_resp::Args;
use kvorum_resp::number::parse_integer;

use crate::limits::{PREFIXES_BYTES_MAX, PREFIXES_MAX};
use crate::outcome::SYNTAX;

const FIRST_OFF: &str =
    "before disabling tracking for this client, and then re-enabling it with a different mode.";

#[derive(Clone, Default, Debug)]
pub(crate) struct TrackingOptions {
    pub(crate) is_broadcast: bool,
    pub(crate) opts_in: bool,
    pub(crate) opts_out: bool,
    pub(crate) has_no_loop: bool,
    /// The connection and id of the client that gets the invalidations instead (REDIRECT).
    pub(crate) redirect: Option<(ConnId, i64)>,
    /// The BCAST prefixes, sorted. None is a prefix of another.
    pub(crate) prefixes: Vec<Vec<u8>>,
}

impl TrackingOptions {
    /// Parses CLIENT TRACKING on top of the options `before`; `None` for OFF. `Err` is the error reply.
    pub(crate) fn after(
        args: Args<'_>,
        before: Option<&Self>,
        find: impl Fn(i64) -> Option<ConnId>,
    ) -> Result<Option<Self>, String> {
        let (mut options, mut rest) = (Self::default(), args.cursor_from(3));
        while let Some(option) = rest.keyword() {
            match &*option {
                b"bcast" => options.is_broadcast = true,
                b"optin" => options.opts_in = true,
                b"optout" => options.opts_out = true,
                b"noloop" => options.has_no_loop = true,
                b"prefix" => options.prefixes.push(rest.next().ok_or(SYNTAX)?.to_vec()),
                b"redirect" => {
                    let id = rest.next().ok_or(SYNTAX)?;
                    if options.redirect.is_some() {
                        return Err(
                            "ERR A client can only redirect to a single other client".into()
                        );
                    }
                    let id =
                        parse_integer(id).ok_or("ERR value is not an integer or out of range")?;
                    let conn =
                        find(id).ok_or("ERR The client ID you want redirect to does not exist")?;
                    options.redirect = Some((conn, id));
                }
                _ => return Err(SYNTAX.into()),
            }
        }
        match args.keyword(2).as_deref() {
            Some(b"on") => options.check_modes(before)?,
            Some(b"off") => return Ok(None),
            _ => return Err(SYNTAX.into()),
        }
        options.add_prefixes(before.map_or(&[], |before| &before.prefixes))?;
        Ok(Some(options))
    }

    fn check_modes(&self, before: Option<&Self>) -> Result<(), String> {
        Err(if !self.is_broadcast && !self.prefixes.is_empty() {
            "ERR PREFIX option requires BCAST mode to be enabled".into()
        } else if before.is_some_and(|before| before.is_broadcast != self.is_broadcast) {
            format!("ERR You can't switch BCAST mode on/off {FIRST_OFF}")
        } else if self.is_broadcast && (self.opts_in || self.opts_out) {
            "ERR OPTIN and OPTOUT are not compatible with BCAST".into()
        } else if self.opts_in && self.opts_out {
            "ERR You can't specify both OPTIN mode and OPTOUT mode".into()
        } else if before
            .is_some_and(|old| old.opts_in && self.opts_out || old.opts_out && self.opts_in)
        {
            format!("ERR You can't switch OPTIN/OPTOUT mode {FIRST_OFF}")
        } else {
            return Ok(());
        })
    }

    fn add_prefixes(&mut self, before: &[Vec<u8>]) -> Result<(), String> {
        let all = || self.prefixes.iter().chain(before);
        if all().count() > PREFIXES_MAX || all().map(Vec::len).sum::<usize>() > PREFIXES_BYTES_MAX {
            return Err(format!(
                "ERR a client has at most {PREFIXES_MAX} prefixes of {PREFIXES_BYTES_MAX} bytes in all"
            ));
        }
        for (at, prefix) in self.prefixes.iter().enumerate() {
            for (others, which) in [
                (before, "an existing"),
                (&self.prefixes[at + 1..], "another provided"),
            ] {
                if let Some(other) = others
                    .iter()
                    .find(|other| other.starts_with(prefix) || prefix.starts_with(other))
                {
                    return Err(format!(
                        "ERR Prefix '{}' overlaps with {which} prefix '{}'. Prefixes for a single client \
                         must not overlap.",
                        prefix.escape_ascii(),
                        other.escape_ascii()
                    ));
                }
            }
        }
        match self.is_broadcast && self.prefixes.is_empty() {
            true => self.prefixes.push(Vec::new()),
            false => self.prefixes.extend_from_slice(before),
        }
        self.prefixes.sort();
        Ok(())
    }

    pub(crate) fn covers(&self, key: &[u8]) -> bool {
        let behind = self.prefixes.partition_point(|prefix| &prefix[..] <= key);
        self.prefixes[..behind]
            .last()
            .is_some_and(|prefix| key.starts_with(prefix))
    }
}
