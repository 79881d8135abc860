//! The options that FT.SEARCH, FT.AGGREGATE and FT.HYBRID share.

use crate::definition::Definition;
use crate::error::{Error, Result, check_limit};
use crate::limits::{FIELDS_MAX, STEPS_MAX};
use crate::pipeline::{Builder, Clause};
use crate::query::{Parser, Query, Scorer, Syntax};
use crate::syntax::{ArgCursor, Grammar};
use crate::text::Language;

pub(super) struct Options<'a> {
    pub(super) syntax: Syntax<'a>,
    pub(super) scorer: Option<Scorer>,
    pub(super) timeout_ms: Option<u64>,
}

impl<'a> Options<'a> {
    pub(super) fn new(dialect: u8) -> Self {
        Self {
            syntax: Syntax {
                dialect,
                ..Syntax::default()
            },
            scorer: None,
            timeout_ms: None,
        }
    }

    /// Parses an option that several search commands share. Returns `false` for any other option.
    pub(super) fn accept(&mut self, option: &str, args: &mut ArgCursor<'a>) -> Result<bool> {
        let syntax = &mut self.syntax;
        match option {
            "PARAMS" => syntax.parameters.extend(args.counted(option)?)?,
            "DIALECT" => match args.integer_of(option)? {
                dialect @ 1..=4 => syntax.dialect = dialect,
                dialect => return Err(Error::unsupported(option, dialect.to_string())),
            },
            "LANGUAGE" => syntax.language = Some(Language::parse(args.value_of(option)?)?),
            "VERBATIM" => syntax.is_verbatim = true,
            "NOSTOPWORDS" => syntax.keeps_stopwords = true,
            "SLOP" => syntax.proximity.slop = args.integer_of::<i64>(option)?.try_into().ok(),
            "INORDER" => syntax.proximity.is_in_order = true,
            "INFIELDS" => {
                syntax.fields = args.counted(option)?.rest();
                check_limit(syntax.fields.len(), FIELDS_MAX, "fields")?;
            }
            "SCORER" => self.scorer = Some(Scorer::parse(args.value_of(option)?)?),
            "TIMEOUT" => self.timeout_ms = Some(args.integer_of(option)?).filter(|ms| *ms > 0),
            // Ignore these options: the total count is always exact.
            "WITHCOUNT" | "WITHOUTCOUNT" => {}
            _ => return Ok(false),
        }
        Ok(true)
    }

    pub(super) fn query(&self, text: &[u8], definition: &Definition) -> Result<Query> {
        Parser::parse(text, definition, &self.syntax)
    }

    pub(super) fn add_steps(
        &self,
        clauses: &[Clause<'_>],
        builder: &mut Builder<'_>,
    ) -> Result<()> {
        check_limit(clauses.len(), STEPS_MAX, "steps")?;
        clauses
            .iter()
            .try_for_each(|clause| builder.add(clause, &self.syntax.parameters))
    }
}
