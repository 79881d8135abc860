//! Spaces, checked vectors, and the distance between two of them.
//!
//! A vector keeps the bytes that the client sent, and is never normalised. An index stores the same
//! bytes and calls the same function, so a document's distance does not change by a bit when the
//! document gets indexed.

use std::fmt;

use crate::kernel::{self, ElementType, Term};
use crate::limits::{DIMENSIONS_MAX, EF_CONSTRUCTION_MAX, M_MAX, ROW_UNITS};

/// The definition of distance. Smaller is nearer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Metric {
    /// One minus the cosine, from 0 to 2. The zero vector has distance 1 from every vector.
    Cosine,
    /// The square of the Euclidean distance.
    L2,
    /// One minus the inner product, which may be negative.
    InnerProduct,
}

/// The reason why a definition or a vector is refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Error {
    /// The number of dimensions is zero or above [`DIMENSIONS_MAX`].
    Dimensions,
    /// M is below 2 or above [`M_MAX`].
    M,
    /// EF_CONSTRUCTION is zero or above [`EF_CONSTRUCTION_MAX`].
    EfConstruction,
    /// The vector has more or fewer elements than the space has dimensions.
    Length,
    /// An element is not finite, or does not fit the element type.
    Element,
}

/// The element type, dimensions and metric that the vectors of one field share.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Space {
    element_type: ElementType,
    dimensions: usize,
    metric: Metric,
}

/// A vector with finite elements, for use in the [`Space`] that made it.
#[derive(Clone, PartialEq, Debug)]
pub struct Vector {
    blob: Box<[u8]>,
    squared_norm: f64,
}

/// A borrowed [`Vector`], or one in an index.
#[derive(Clone, Copy)]
pub(crate) struct VectorRef<'a> {
    pub(crate) blob: &'a [u8],
    pub(crate) squared_norm: f64,
}

impl Space {
    pub fn new(
        element_type: ElementType,
        dimensions: usize,
        metric: Metric,
    ) -> Result<Self, Error> {
        if !(1..=DIMENSIONS_MAX).contains(&dimensions) {
            return Err(Error::Dimensions);
        }
        Ok(Self {
            element_type,
            dimensions,
            metric,
        })
    }

    #[must_use]
    pub fn element_type(self) -> ElementType {
        self.element_type
    }

    #[must_use]
    pub fn dimensions(self) -> usize {
        self.dimensions
    }

    #[must_use]
    pub fn metric(self) -> Metric {
        self.metric
    }

    #[must_use]
    pub fn blob_bytes(self) -> usize {
        self.dimensions * self.element_type.bytes()
    }

    /// Reads little-endian elements, as in a hash field or a query's parameter.
    pub fn vector_from_blob(self, blob: &[u8]) -> Result<Vector, Error> {
        if blob.len() != self.blob_bytes() {
            return Err(Error::Length);
        }
        if !self
            .element_type
            .decode(blob)
            .into_iter()
            .all(f64::is_finite)
        {
            return Err(Error::Element);
        }
        Ok(Vector {
            blob: blob.into(),
            squared_norm: kernel::sum(self.element_type, Term::Product, blob, blob),
        })
    }

    /// Rounds the numbers of a JSON array to the element type. Integer types take only integers.
    pub fn vector_from_numbers(self, numbers: &[f64]) -> Result<Vector, Error> {
        if numbers.len() != self.dimensions {
            return Err(Error::Length);
        }
        let mut blob = Vec::with_capacity(self.blob_bytes());
        for &number in numbers {
            self.element_type
                .encode(number, &mut blob)
                .ok_or(Error::Element)?;
        }
        self.vector_from_blob(&blob)
    }

    /// The distance, which is never NaN, but may be infinite if a sum overflows. It is an exact `f32`
    /// unless the elements are [`ElementType::Float64`].
    #[must_use]
    pub fn distance(self, a: &Vector, b: &Vector) -> f64 {
        self.distance_between(a.as_ref(), b.as_ref())
    }

    /// Returns the cost of one distance in work units (estimated in ns), mostly waiting for memory.
    #[must_use]
    pub fn distance_units(self) -> u64 {
        2 * ROW_UNITS + (self.blob_bytes() / 6).max(self.dimensions / 2) as u64
    }

    #[inline]
    pub(crate) fn distance_between(self, a: VectorRef<'_>, b: VectorRef<'_>) -> f64 {
        assert_eq!(a.blob.len(), b.blob.len(), "vectors of different spaces");
        let sum = |term| kernel::sum(self.element_type, term, a.blob, b.blob);
        let distance = match self.metric {
            Metric::Cosine => 1.0 - cosine(sum(Term::Product), a.squared_norm, b.squared_norm),
            Metric::L2 => sum(Term::SquaredDifference),
            Metric::InnerProduct => 1.0 - sum(Term::Product),
        };
        match self.element_type {
            // Treat NaN as infinity, since a NaN's sign, and so its sort order, differs between CPUs.
            _ if distance.is_nan() => f64::INFINITY,
            ElementType::Float64 => distance,
            _ => f64::from(distance as f32),
        }
    }

    /// Converts a distance into the measure by which graph neighbours are chosen. Only the inner product is
    /// changed: under it, one long vector seems near to all others, and would attract all their links.
    pub(crate) fn separation(self, distance: f64, sum_of_squared_norms: impl Fn() -> f64) -> f64 {
        match self.metric {
            Metric::Cosine | Metric::L2 => distance,
            Metric::InnerProduct => 1.0 - 2.0 * (1.0 - distance) / sum_of_squared_norms(),
        }
    }

    /// Returns whether two vectors this far apart are the same point, except for rounding. Under the cosine
    /// metric, that includes multiples of one vector.
    pub(crate) fn is_negligible(self, separation: f64) -> bool {
        match self.metric {
            Metric::Cosine | Metric::InnerProduct => separation < 4.0 * f64::from(f32::EPSILON),
            Metric::L2 => separation == 0.0,
        }
    }
}

impl Vector {
    pub(crate) fn as_ref(&self) -> VectorRef<'_> {
        VectorRef {
            blob: &self.blob,
            squared_norm: self.squared_norm,
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Dimensions => write!(out, "DIM must be from 1 to {DIMENSIONS_MAX}"),
            Self::M => write!(out, "M must be from 2 to {M_MAX}"),
            Self::EfConstruction => write!(
                out,
                "EF_CONSTRUCTION must be from 1 to {EF_CONSTRUCTION_MAX}"
            ),
            Self::Length => write!(out, "the vector's length does not match DIM"),
            Self::Element => write!(
                out,
                "an element is not a finite number of the vector's TYPE"
            ),
        }
    }
}

impl std::error::Error for Error {}

fn cosine(product: f64, a_squared_norm: f64, b_squared_norm: f64) -> f64 {
    // Take one square root of the product, not one of each norm, so a vector's cosine with itself is 1.
    let norms = (a_squared_norm * b_squared_norm).sqrt();
    if norms > 0.0 {
        (product / norms).clamp(-1.0, 1.0)
    } else {
        0.0
    }
}
