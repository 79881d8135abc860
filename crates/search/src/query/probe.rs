//! A *probe* is a query vector, with the field to compare it with and the goal: KNN or a radius.

use std::fmt::Display;

use kvorum_vectors::{Goal, Vector};

use crate::definition::{Definition, FieldId, VectorOptions};
use crate::error::{Error, Result};
use crate::syntax::{bad_arguments, magnitude, named, parse};

/// The values of HYBRID_POLICY, and whether each computes the distance of every match of the filter.
const POLICIES: &[(&str, bool)] = &[("ADHOC_BF", true), ("ADHOC", true), ("BATCHES", false)];

#[derive(Debug)]
pub(crate) struct Probe {
    pub(crate) field: FieldId,
    pub(crate) options: VectorOptions,
    pub(crate) vector: Vector,
    pub(crate) goal: Goal,
    /// The name of the property that holds the distance.
    pub(crate) alias: Option<Vec<u8>>,
    is_exact: bool,
}

impl Probe {
    pub(crate) fn nearest(
        definition: &Definition,
        name: &[u8],
        blob: &[u8],
        k: usize,
    ) -> Result<Self> {
        Self::new(definition, name, blob, |options| Goal::Nearest {
            k,
            ef_runtime: options.ef_runtime,
        })
    }

    pub(crate) fn within(
        definition: &Definition,
        name: &[u8],
        blob: &[u8],
        radius: f64,
    ) -> Result<Self> {
        Self::new(definition, name, blob, |options| Goal::Within {
            radius,
            epsilon: options.epsilon,
        })
    }

    fn new(
        definition: &Definition,
        name: &[u8],
        blob: &[u8],
        goal: impl Fn(VectorOptions) -> Goal,
    ) -> Result<Self> {
        let field = definition
            .field_named(name)
            .ok_or_else(|| Error::about("Unknown field", name))?;
        let options = definition.fields()[field].vector();
        let options = options.ok_or_else(|| Error::about("Expected a VECTOR field at", name))?;
        let (given, expected) = (blob.len(), options.space.blob_bytes());
        if given != expected {
            return Err(invalid(format_args!(
                "query vector blob size ({given}) does not match index's expected size ({expected})"
            )));
        }
        let vector = options.space.vector_from_blob(blob).map_err(invalid)?;
        Ok(Self {
            field,
            options,
            vector,
            goal: goal(options),
            alias: None,
            is_exact: false,
        })
    }

    /// Sets an attribute, whose name is in upper case.
    pub(crate) fn set(&mut self, name: &str, value: &[u8]) -> Result<()> {
        match (name, &mut self.goal) {
            ("AS" | "YIELD_DISTANCE_AS", _) => self.alias = Some(value.to_vec()),
            ("EF_RUNTIME" | "EPSILON", _) if !self.options.has_graph() => {
                return Err(invalid(format_args!(
                    "Invalid option {name} for a FLAT field"
                )));
            }
            ("EF_RUNTIME", Goal::Nearest { ef_runtime, .. }) => {
                *ef_runtime = parse(value).ok_or_else(|| bad_arguments(name))?;
            }
            ("EPSILON", Goal::Within { epsilon, .. }) => {
                *epsilon = magnitude(value).ok_or_else(|| bad_arguments(name))?;
            }
            ("HYBRID_POLICY" | "POLICY", Goal::Nearest { .. }) => {
                self.is_exact = named(POLICIES, name, value)?;
            }
            // Ignore these attributes, which only trade accuracy for speed in Redis.
            ("BATCH_SIZE" | "SHARD_K_RATIO", Goal::Nearest { .. })
                if magnitude(value).is_some() => {}
            _ => return Err(Error::unsupported("vector attribute", name)),
        }
        Ok(())
    }

    pub(crate) fn uses_graph(&self) -> bool {
        self.options.has_graph() && !self.is_exact
    }

    pub(super) fn k(&self) -> Option<usize> {
        match self.goal {
            Goal::Nearest { k, .. } => Some(k),
            Goal::Within { .. } => None,
        }
    }

    pub(super) fn reaches(&self, distance: f64) -> bool {
        !matches!(self.goal, Goal::Within { radius, .. } if distance > radius)
    }
}

fn invalid(reason: impl Display) -> Error {
    Error::new(format_args!(
        "Error parsing vector similarity query: {reason}"
    ))
}
