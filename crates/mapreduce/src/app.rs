//! Apps: a map, a reduce and perhaps a combiner under one name.

use crate::error::{Error, Result};
use crate::function::{Map, Reduce, Setup};
use crate::input::format::Format;
use crate::table::query::Operation;

type MakeMap = Box<dyn Fn(&Setup) -> Result<Box<dyn Map>> + Send + Sync>;
type MakeReduce = Box<dyn Fn(&Setup) -> Result<Box<dyn Reduce>> + Send + Sync>;

/// A built-in or user-defined kind of job that this binary can run.
pub struct App {
    pub(crate) name: &'static str,
    pub(crate) about: &'static str,
    pub(crate) map: MakeMap,
    pub(crate) reduce: MakeReduce,
    pub(crate) combine: Option<MakeReduce>,
    pub(crate) format: Format,
    pub(crate) params: Vec<(&'static str, &'static str)>,
    pub(crate) in_order: bool,
    pub(crate) reducers: Option<u32>,
    pub(crate) built_in: bool,
    /// True if a record whose value is an empty cell or a JSON `null` is skipped.
    pub(crate) skips_nulls: bool,
    /// Returns true if the map reads characters, and so needs UTF-8. Other maps only pass bytes on.
    pub(crate) needs_text: fn(&Setup) -> bool,
    /// For the table apps `group` and `join`: the operation that runs instead of `map` and `reduce`.
    pub(crate) operation: Option<Operation>,
}

impl App {
    /// Creates an app. `map` and `reduce` construct its functions, once for each task.
    pub fn new<M: Map + 'static, R: Reduce + 'static>(
        name: &'static str,
        about: &'static str,
        map: fn(&Setup) -> Result<M>,
        reduce: fn(&Setup) -> Result<R>,
    ) -> Self {
        Self::with_functions(
            name,
            about,
            Box::new(move |setup| Ok(Box::new(map(setup)?))),
            Box::new(move |setup| Ok(Box::new(reduce(setup)?))),
        )
    }

    pub(crate) fn on_tables(name: &'static str, about: &'static str, operation: Operation) -> Self {
        let refusal = move || {
            Error::new(format!(
                "{name} reads columns, not records: start it with `run`"
            ))
        };
        let (map, reduce): (MakeMap, MakeReduce) = (
            Box::new(move |_| Err(refusal())),
            Box::new(move |_| Err(refusal())),
        );
        Self {
            format: Format::Table,
            operation: Some(operation),
            ..Self::with_functions(name, about, map, reduce)
        }
    }

    fn with_functions(
        name: &'static str,
        about: &'static str,
        map: MakeMap,
        reduce: MakeReduce,
    ) -> Self {
        Self {
            name,
            about,
            map,
            reduce,
            combine: None,
            format: Format::Lines,
            params: Vec::new(),
            in_order: false,
            reducers: None,
            built_in: false,
            skips_nulls: false,
            needs_text: |_| false,
            operation: None,
        }
    }

    /// Adds a combiner: a reduce that emits pairs like those it receives, under the same keys.
    #[must_use]
    pub fn combine<R: Reduce + 'static>(mut self, combine: fn(&Setup) -> Result<R>) -> Self {
        self.combine = Some(Box::new(move |setup| Ok(Box::new(combine(setup)?))));
        self
    }

    /// Sets the default input format, which is otherwise lines. The user can override it.
    #[must_use]
    pub fn format(mut self, format: Format) -> Self {
        self.format = format;
        self
    }

    /// Declares a parameter, `--param NAME=...`, with its description. Undeclared ones are refused.
    #[must_use]
    pub fn param(mut self, name: &'static str, about: &'static str) -> Self {
        self.params.push((name, about));
        self
    }

    /// Partitions keys by sampled ranges, so that the concatenated output files are sorted.
    #[must_use]
    pub fn in_order(mut self) -> Self {
        self.in_order = true;
        self
    }

    /// Fixes the number of reduce tasks.
    #[must_use]
    pub fn reducers(mut self, reducers: u32) -> Self {
        self.reducers = Some(reducers);
        self
    }

    /// Returns true for `count`, `sum`, `min`, `max` and `top-k`.
    pub(crate) fn aggregates(&self) -> bool {
        self.built_in && self.format == Format::Kv
    }

    pub(crate) fn needing_text(mut self, needs_text: fn(&Setup) -> bool) -> Self {
        self.needs_text = needs_text;
        self
    }

    pub(crate) fn skipping_nulls(mut self) -> Self {
        self.skips_nulls = true;
        self
    }

    #[must_use]
    pub fn name(&self) -> &'static str {
        self.name
    }
}
