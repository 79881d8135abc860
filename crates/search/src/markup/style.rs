//! The options of HIGHLIGHT and SUMMARIZE, and the fields to which they apply.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::summary::Summary;
use crate::definition::Definition;
use crate::error::{Error, Result, check_limit};
use crate::limits::FIELDS_MAX;
use crate::syntax::{ArgCursor, Grammar};

/// The bytes before and after a highlighted word.
pub(super) type Tags = [Vec<u8>; 2];

/// The HIGHLIGHT and SUMMARIZE clauses of a search. Each may come several times, for different fields.
#[derive(Default, Debug)]
pub(crate) struct Styles {
    tags: ByField<Tags>,
    summaries: ByField<Summary>,
    /// True if HIGHLIGHT and SUMMARIZE change only fields that one of them lists after FIELDS.
    are_for_named_fields: bool,
}

#[derive(Clone, Copy)]
pub(super) struct Style<'a> {
    pub(super) tags: Option<&'a Tags>,
    pub(super) summary: Option<&'a Summary>,
}

/// Each field's HIGHLIGHT or SUMMARIZE options; the last clause wins. The key `None` means all fields.
#[derive(Default, Debug)]
struct ByField<T>(BTreeMap<Option<Vec<u8>>, Arc<T>>);

impl Styles {
    pub(crate) fn parse_highlight(&mut self, args: &mut ArgCursor<'_>) -> Result<()> {
        let (names, mut tags) = (field_names(args, "HIGHLIGHT")?, [&b"<b>"[..], b"</b>"]);
        while args.accept("TAGS") {
            tags = [args.value_of("HIGHLIGHT")?, args.value_of("HIGHLIGHT")?];
        }
        self.tags.set(names, tags.map(Vec::from))
    }

    pub(crate) fn parse_summarize(&mut self, args: &mut ArgCursor<'_>) -> Result<()> {
        let (names, mut summary) = (field_names(args, "SUMMARIZE")?, Summary::default());
        loop {
            if args.accept("FRAGS") {
                summary.fragments_max = args.integer_of("SUMMARIZE")?;
            } else if args.accept("LEN") {
                summary.context_words = args.integer_of("SUMMARIZE")?;
            } else if args.accept("SEPARATOR") {
                summary.separator = args.value_of("SUMMARIZE")?.to_vec();
            } else {
                return self.summaries.set(names, summary);
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.tags.0.is_empty() && !self.has_summary()
    }

    pub(super) fn has_summary(&self) -> bool {
        !self.summaries.0.is_empty()
    }

    /// Limits HIGHLIGHT and SUMMARIZE to the fields listed after FIELDS, if any, as Redis does without
    /// RETURN. Fails if such a field does not exist.
    pub(super) fn keep_to_named_fields(&mut self, definition: &Definition) -> Result<()> {
        for name in self.tags.0.keys().chain(self.summaries.0.keys()).flatten() {
            (definition.field_named(name)).ok_or_else(|| Error::about("No such property", name))?;
            self.are_for_named_fields = true;
        }
        Ok(())
    }

    /// Returns the HIGHLIGHT and SUMMARIZE options for a field, given its names in the reply and the schema.
    pub(super) fn of(&self, names: [&[u8]; 2]) -> Option<Style<'_>> {
        let (tags, summary) = (self.tags.named(names), self.summaries.named(names));
        let is_left_alone = self.are_for_named_fields && tags.is_none() && summary.is_none();
        let style = Style {
            tags: tags.or_else(|| self.tags.get(None)),
            summary: summary.or_else(|| self.summaries.get(None)),
        };
        (!is_left_alone && (style.tags.is_some() || style.summary.is_some())).then_some(style)
    }
}

impl<T> ByField<T> {
    fn set(&mut self, names: &[&[u8]], options: T) -> Result<()> {
        let (keys, options) = (
            names.iter().map(|name| Some(name.to_vec())),
            Arc::new(options),
        );
        let keys = keys.chain(names.is_empty().then_some(None));
        self.0.extend(keys.map(|key| (key, Arc::clone(&options))));
        check_limit(self.0.len(), FIELDS_MAX, "fields")
    }

    fn get(&self, name: Option<&[u8]>) -> Option<&T> {
        self.0.get(&name.map(Vec::from)).map(Arc::as_ref)
    }

    fn named(&self, names: [&[u8]; 2]) -> Option<&T> {
        names.into_iter().find_map(|name| self.get(Some(name)))
    }
}

fn field_names<'a>(args: &mut ArgCursor<'a>, clause: &str) -> Result<&'a [&'a [u8]]> {
    match args.accept("FIELDS") {
        true => Ok(args.counted(clause)?.rest()),
        false => Ok(&[]),
    }
}
