//! Geographic locations, and the grid by which an index finds them.
//!
//! Cells are numbered row by row from the south-west, so a circle is covered by one range of cells in each
//! row. The cover is generous: the exact distance decides afterwards.

use std::fmt;
use std::ops::RangeInclusive;

use libm::{asin, cos, sin};

use crate::error::Result;
use crate::syntax::{bad_arguments, magnitude, named, number};

/// The Earth's radius, as Redis's GEODIST assumes it.
const EARTH_RADIUS_METERS: f64 = 6_372_797.560_856;
/// The resolution of the geo grid. A cell spans about a kilometre; its row and column each fit 16 bits.
const CELLS_PER_DEGREE: f64 = 100.0;
/// The most rows of the geo grid that a radius query looks up one by one. A larger circle uses one range.
const SEPARATE_ROWS: u32 = 128;
const UNITS: &[(&str, f64)] = &[("m", 1.0), ("km", 1000.0), ("mi", 1609.34), ("ft", 0.3048)];

#[derive(Clone, Copy, Debug)]
pub(crate) struct Point {
    longitude: f64,
    latitude: f64,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Circle {
    center: Point,
    radius_meters: f64,
}

impl Point {
    pub(crate) fn new(longitude: f64, latitude: f64) -> Option<Self> {
        (longitude.abs() <= 180.0 && latitude.abs() <= 90.0).then_some(Self {
            longitude,
            latitude,
        })
    }

    /// Parses `longitude,latitude`. A space may stand for the comma.
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        let text = str::from_utf8(text).ok()?.trim();
        let (longitude, latitude) = text.split_once(',').or_else(|| text.split_once(' '))?;
        Self::new(
            longitude.trim().parse().ok()?,
            latitude.trim().parse().ok()?,
        )
    }

    pub(crate) fn coordinates(self) -> [f64; 2] {
        [self.longitude, self.latitude]
    }

    pub(crate) fn cell(self) -> u32 {
        cell(grid_line(self.latitude), grid_line(self.longitude))
    }

    /// Returns the great-circle distance in metres, by the haversine formula.
    pub(crate) fn meters_to(self, other: Self) -> f64 {
        let north = sin((other.latitude - self.latitude).to_radians() / 2.0);
        let east = sin((other.longitude - self.longitude).to_radians() / 2.0);
        let scale = cos(self.latitude.to_radians()) * cos(other.latitude.to_radians());
        2.0 * EARTH_RADIUS_METERS * asin((north * north + scale * east * east).sqrt().min(1.0))
    }
}

impl Circle {
    pub(crate) fn parse(words: &[&[u8]]) -> Result<Self> {
        let invalid = || bad_arguments("a geo filter: longitude, latitude, radius and unit");
        let [longitude, latitude, radius, unit] = words else {
            return Err(invalid());
        };
        let center =
            number(longitude).and_then(|longitude| Point::new(longitude, number(latitude)?));
        Ok(Self {
            center: center.ok_or_else(invalid)?,
            radius_meters: magnitude(radius).ok_or_else(invalid)? * named(UNITS, "unit", unit)?,
        })
    }

    pub(crate) fn contains(self, point: Point) -> bool {
        self.center.meters_to(point) <= self.radius_meters
    }

    /// Returns ranges of geo grid cells that together contain the whole circle.
    pub(crate) fn cover(self) -> Vec<RangeInclusive<u32>> {
        let Point {
            longitude,
            latitude,
        } = self.center;
        // Add a small margin, so that no rounding error can exclude a point of the circle.
        let height = (self.radius_meters / EARTH_RADIUS_METERS).to_degrees() + 1e-6;
        let width = height / cos((latitude.abs() + height).min(90.0).to_radians());
        let (south, north) = (grid_line(latitude - height), grid_line(latitude + height));
        let wraps_around = longitude.abs() + width >= 180.0;
        if wraps_around || north - south > SEPARATE_ROWS {
            let band = cell(south, 0)..=cell(north, grid_line(180.0));
            return vec![band];
        }
        let (west, east) = (grid_line(longitude - width), grid_line(longitude + width));
        (south..=north)
            .map(|row| cell(row, west)..=cell(row, east))
            .collect()
    }
}

impl fmt::Display for Circle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ([longitude, latitude], radius) = (self.center.coordinates(), self.radius_meters);
        write!(f, "{longitude:.6},{latitude:.6} --> {radius:.6} m")
    }
}

fn grid_line(degrees: f64) -> u32 {
    ((degrees + 180.0).clamp(0.0, 360.0) * CELLS_PER_DEGREE) as u32
}

fn cell(row: u32, column: u32) -> u32 {
    row << 16 | column
}
