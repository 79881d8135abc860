//! Geohash cells, and their encoding as scores.
//!
//! Bisecting a map of the earth repeatedly, by longitude and latitude in turn, gives a location one bit for
//! each cut (Niemeyer's geohash, with bits interleaved in Morton order). 26 cuts each way make 52 bits, which
//! a score holds exactly. Nearby locations mostly have nearby scores: a common bit prefix is one cell, and
//! one range of a sorted set.
//!
//! The arithmetic follows Redis step by step, since replies show the last digits.

use std::f64::consts::PI;
use std::ops::Range;

use crate::trigonometry::{arcsine, cosine, sine};

/// The bits for each coordinate in a score.
pub(super) const CUTS_MAX: u32 = 26;

/// Half the width of the Mercator map in meters. It determines the size of a search's cells.
const MAP_METERS: f64 = 20_037_726.37;
const RADIUS_METERS: f64 = 6_372_797.560_856;
const RADIANS: f64 = PI / 180.0;

#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct Coordinates {
    pub(super) longitude: f64,
    pub(super) latitude: f64,
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct Span {
    pub(super) least: f64,
    pub(super) most: f64,
}

impl Span {
    pub(super) fn has(self, number: f64) -> bool {
        self.least <= number && number <= self.most
    }

    fn length(self) -> f64 {
        self.most - self.least
    }

    /// Returns the index of the subinterval that contains `number`, among `parts` equal ones.
    fn part_of(self, number: f64, parts: u32) -> u32 {
        ((number - self.least) / self.length() * f64::from(parts)) as u32
    }

    /// Subinterval `at` of `parts` equal ones.
    fn part(self, at: u32, parts: u32) -> Self {
        let edge = |at: u32| self.least + f64::from(at) / f64::from(parts) * self.length();
        Self {
            least: edge(at),
            most: edge(at.wrapping_add(1)),
        }
    }

    fn middle(self) -> f64 {
        (self.least + self.most) / 2.0
    }
}

/// A bounding box in degrees.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct Map {
    pub(super) longitudes: Span,
    pub(super) latitudes: Span,
}

/// The coordinate ranges that geo scores encode: those of Web Mercator, which leaves out the poles.
pub(super) const SQUARE: Map = Map {
    longitudes: Span {
        least: -180.0,
        most: 180.0,
    },
    latitudes: Span {
        least: -85.051_128_78,
        most: 85.051_128_78,
    },
};

/// The coordinate ranges of standard geohash strings, which include the poles, unlike those of scores.
pub(super) const WHOLE: Map = Map {
    longitudes: SQUARE.longitudes,
    latitudes: Span {
        least: -90.0,
        most: 90.0,
    },
};

impl Map {
    pub(super) fn has(self, point: Coordinates) -> bool {
        self.longitudes.has(point.longitude) && self.latitudes.has(point.latitude)
    }
}

/// One cell of a map that is bisected `cuts` times each way.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Cell {
    /// The interleaved bits of both coordinates, longitude first.
    pub(super) bits: u64,
    cuts: u32,
}

impl Cell {
    pub(super) fn of(point: Coordinates, map: Map, cuts: u32) -> Self {
        let parts = 1 << cuts;
        // At the upper edges the index is one past the last cell, as in Redis.
        let east = map.longitudes.part_of(point.longitude, parts);
        let north = map.latitudes.part_of(point.latitude, parts);
        Self::new(east, north, cuts)
    }

    fn new(east: u32, north: u32, cuts: u32) -> Self {
        let bits = spread(east) << 1 | spread(north);
        Self { bits, cuts }
    }

    fn east_and_north(self) -> (u32, u32) {
        (gathered(self.bits >> 1), gathered(self.bits))
    }

    fn area(self) -> Map {
        let ((east, north), parts) = (self.east_and_north(), 1 << self.cuts);
        Map {
            longitudes: SQUARE.longitudes.part(east, parts),
            latitudes: SQUARE.latitudes.part(north, parts),
        }
    }

    /// Returns the cell at this offset, wrapping around at the edges.
    fn beside(self, by_east: i32, by_north: i32) -> Self {
        let moved = |at: u32, by: i32| match by {
            0 => at,
            _ => at.wrapping_add_signed(by) & ((1 << self.cuts) - 1),
        };
        let (east, north) = self.east_and_north();
        Self::new(moved(east, by_east), moved(north, by_north), self.cuts)
    }

    /// Returns the range of scores of all locations in the cell.
    pub(super) fn scores(self) -> Range<f64> {
        let unused = 2 * (CUTS_MAX - self.cuts);
        (self.bits << unused) as f64..((self.bits + 1) << unused) as f64
    }
}

/// Spreads the bits of a number to the even positions.
fn spread(number: u32) -> u64 {
    const STEPS: [(u32, u64); 5] = [
        (16, 0x0000_ffff_0000_ffff),
        (8, 0x00ff_00ff_00ff_00ff),
        (4, 0x0f0f_0f0f_0f0f_0f0f),
        (2, 0x3333_3333_3333_3333),
        (1, 0x5555_5555_5555_5555),
    ];
    let one_step = |bits: u64, (by, mask): (u32, u64)| (bits | bits << by) & mask;
    STEPS.into_iter().fold(u64::from(number), one_step)
}

/// Gathers the even bits of a number; the inverse of [`spread`].
fn gathered(bits: u64) -> u32 {
    const STEPS: [(u32, u64); 5] = [
        (1, 0x3333_3333_3333_3333),
        (2, 0x0f0f_0f0f_0f0f_0f0f),
        (4, 0x00ff_00ff_00ff_00ff),
        (8, 0x0000_ffff_0000_ffff),
        (16, 0x0000_0000_ffff_ffff),
    ];
    let one_step = |bits: u64, (by, mask): (u32, u64)| (bits | bits >> by) & mask;
    STEPS
        .into_iter()
        .fold(bits & 0x5555_5555_5555_5555, one_step) as u32
}

/// Returns the sorted-set score of a location: its 52-bit geohash.
pub(super) fn score_of(point: Coordinates) -> f64 {
    Cell::of(point, SQUARE, CUTS_MAX).bits as f64
}

/// Returns the centre of the geohash cell that a score encodes. A sorted set may hold any scores. One that is
/// no valid geohash maps to an edge of the map, as it does in Redis on common CPUs.
pub(super) fn point_of(score: f64) -> Coordinates {
    const TWO_TO_63: f64 = 9_223_372_036_854_775_808.0;
    let bits = if score < TWO_TO_63 {
        score as i64 as u64
    } else if score < 2.0 * TWO_TO_63 {
        score as u64
    } else {
        0
    };
    let cell = Cell {
        bits,
        cuts: CUTS_MAX,
    };
    let area = cell.area();
    let within = |span: Span, middle: f64| middle.clamp(span.least, span.most);
    Coordinates {
        longitude: within(SQUARE.longitudes, area.longitudes.middle()),
        latitude: within(SQUARE.latitudes, area.latitudes.middle()),
    }
}

/// Returns the distance between two latitudes on the same meridian, in meters.
fn meters_north(one: f64, other: f64) -> f64 {
    RADIUS_METERS * (other * RADIANS - one * RADIANS).abs()
}

/// Returns the distance between two locations on a sphere, in meters (the haversine formula).
pub(super) fn meters(one: Coordinates, other: Coordinates) -> f64 {
    let (east, other_east) = (one.longitude * RADIANS, other.longitude * RADIANS);
    let across = sine((other_east - east) / 2.0);
    if across == 0.0 {
        return meters_north(one.latitude, other.latitude);
    }
    let (north, other_north) = (one.latitude * RADIANS, other.latitude * RADIANS);
    let along = sine((other_north - north) / 2.0);
    let part = along * along + cosine(north) * cosine(other_north) * across * across;
    2.0 * RADIUS_METERS * arcsine(part.sqrt())
}

/// The shape of a search around a location, in meters.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum Shape {
    Circle { radius: f64 },
    Box { width: f64, height: f64 },
}

impl Shape {
    /// Returns the distance of `point` from `middle` in meters, if it is inside the shape.
    pub(super) fn meters_within(self, middle: Coordinates, point: Coordinates) -> Option<f64> {
        match self {
            // The north-south distance alone rules the point out, with a margin for rounding.
            Self::Circle { radius }
                if meters_north(point.latitude, middle.latitude) > radius * 1.01 + 1.0 =>
            {
                None
            }
            Self::Circle { radius } => {
                let meters = meters(middle, point);
                (meters <= radius).then_some(meters)
            }
            Self::Box { width, height } => {
                if meters_north(point.latitude, middle.latitude) > height / 2.0 {
                    return None;
                }
                let beside = Coordinates {
                    longitude: middle.longitude,
                    ..point
                };
                (meters(point, beside) <= width / 2.0).then(|| meters(middle, point))
            }
        }
    }

    /// Returns the geohash precision at which the centre cell and its neighbours usually cover the shape.
    fn cuts(self, latitude: f64) -> u32 {
        let mut radius = match self {
            Self::Circle { radius } => radius,
            Self::Box { width, height } => {
                ((width / 2.0) * (width / 2.0) + (height / 2.0) * (height / 2.0)).sqrt()
            }
        };
        if radius == 0.0 {
            return CUTS_MAX;
        }
        let mut cuts = -1;
        while radius < MAP_METERS {
            radius *= 2.0;
            cuts += 1;
        }
        // Degrees of longitude are shorter near the poles.
        cuts -= i32::from(latitude.abs() > 66.0) + i32::from(latitude.abs() > 80.0);
        cuts.clamp(1, CUTS_MAX as i32) as u32
    }

    /// Returns the shape's bounding box. Not valid for a shape of a quarter of the earth or more.
    fn bounds(self, middle: Coordinates) -> Map {
        let (width, height) = match self {
            Self::Circle { radius } => (radius, radius),
            Self::Box { width, height } => (width / 2.0, height / 2.0),
        };
        let Coordinates {
            longitude,
            latitude,
        } = middle;
        let north = height / RADIUS_METERS / RADIANS;
        // Use the edge nearer the pole, where a meter spans more degrees.
        let edge = if latitude < 0.0 {
            latitude - north
        } else {
            latitude + north
        };
        let east = width / RADIUS_METERS / cosine(edge * RADIANS) / RADIANS;
        let around = |middle: f64, by: f64| Span {
            least: middle - by,
            most: middle + by,
        };
        Map {
            longitudes: around(longitude, east),
            latitudes: around(latitude, north),
        }
    }

    /// Returns the distinct cells that a search scans, the centre cell first.
    pub(super) fn cells(self, middle: Coordinates) -> Vec<Cell> {
        let mut cuts = self.cuts(middle.latitude);
        let mut cell = Cell::of(middle, SQUARE, cuts);
        let bounds = (cuts > 1).then(|| self.bounds(middle));
        if let Some(bounds) = bounds {
            let (east, north) = (cell.beside(1, 0).area(), cell.beside(0, 1).area());
            let (west, south) = (cell.beside(-1, 0).area(), cell.beside(0, -1).area());
            let is_covered = north.latitudes.most >= bounds.latitudes.most
                && south.latitudes.least <= bounds.latitudes.least
                && east.longitudes.most >= bounds.longitudes.most
                && west.longitudes.least <= bounds.longitudes.least;
            if !is_covered {
                cuts -= 1;
                cell = Cell::of(middle, SQUARE, cuts);
            }
        }
        let area = cell.area();
        let needs = |by_east: i32, by_north: i32| {
            let Some(bounds) = bounds.filter(|_| cuts > 1) else {
                return true;
            };
            let reaches = |span: Span, bounds: Span, by: i32| match by {
                0 => true,
                1 => span.most <= bounds.most,
                _ => span.least >= bounds.least,
            };
            reaches(area.longitudes, bounds.longitudes, by_east)
                && reaches(area.latitudes, bounds.latitudes, by_north)
        };
        let mut cells = vec![cell];
        for (east, north) in AROUND {
            let beside = cell.beside(east, north);
            if needs(east, north) && !cells.contains(&beside) {
                cells.push(beside);
            }
        }
        cells
    }
}

/// The (east, north) offsets of a cell's neighbours, in the order in which Redis scans them.
const AROUND: [(i32, i32); 8] = [
    (0, 1),
    (0, -1),
    (1, 0),
    (-1, 0),
    (1, 1),
    (-1, 1),
    (1, -1),
    (-1, -1),
];

#[cfg(test)]
mod tests {
    use kvorum_base::Prng;

    use super::*;

    fn draw(prng: &mut Prng, span: Span) -> f64 {
        // The range includes both edges.
        span.least + span.length() * prng.below((1 << 20) + 1) as f64 / f64::from(1 << 20)
    }

    fn draw_point(prng: &mut Prng) -> Coordinates {
        Coordinates {
            longitude: draw(prng, SQUARE.longitudes),
            latitude: draw(prng, SQUARE.latitudes),
        }
    }

    #[test]
    fn a_score_is_a_place() {
        let mut prng = Prng::new(1);
        for _ in 0..10_000 {
            let point = draw_point(&mut prng);
            let again = point_of(score_of(point));
            assert!(SQUARE.has(again), "{again:?}");
            assert!(meters(point, again) < 0.6, "{point:?} is {again:?}");
            assert_eq!(point_of(score_of(again)), again);
        }
        for score in [f64::NEG_INFINITY, -1.0, 0.5, 1e19, f64::MAX, f64::INFINITY] {
            assert!(SQUARE.has(point_of(score)), "{score}");
        }
    }

    #[test]
    fn bits_are_spread_and_gathered() {
        let mut prng = Prng::new(1);
        for _ in 0..1000 {
            let (east, north) = (prng.next_u64() as u32, prng.next_u64() as u32);
            let cell = Cell::new(east, north, CUTS_MAX);
            assert_eq!(cell.east_and_north(), (east, north));
        }
        assert_eq!(Cell::new(0b101, 0b011, 3).bits, 0b10_01_11);
    }

    fn draw_shape(prng: &mut Prng, bits_max: u64) -> Shape {
        let length = |prng: &mut Prng| (1u64 << prng.below(bits_max)) as f64;
        match prng.chance(1, 2) {
            true => Shape::Circle {
                radius: length(prng),
            },
            false => Shape::Box {
                width: length(prng),
                height: length(prng),
            },
        }
    }

    /// If two cells overlapped, a stored search would have a member twice.
    #[test]
    fn no_score_is_in_two_cells() {
        let mut prng = Prng::new(2);
        for _ in 0..10_000 {
            let (shape, middle) = (draw_shape(&mut prng, 40), draw_point(&mut prng));
            let mut scores: Vec<Range<f64>> = (shape.cells(middle).iter())
                .map(|cell| cell.scores())
                .collect();
            scores.sort_by(|one, other| one.start.total_cmp(&other.start));
            assert!(scores.iter().all(|one| one.start < one.end), "{shape:?}");
            let are_apart = |pair: &[Range<f64>]| pair[0].end <= pair[1].start;
            assert!(
                scores.windows(2).all(are_apart),
                "{shape:?} around {middle:?}"
            );
        }
    }

    /// Tests shapes of up to 1000 km away from the poles. Beyond that Redis misses some locations too.
    #[test]
    fn the_cells_of_a_shape_cover_it() {
        let (mut prng, mut within) = (Prng::new(3), 0);
        for _ in 0..2000 {
            let shape = draw_shape(&mut prng, 21);
            let middle = Coordinates {
                longitude: draw(&mut prng, SQUARE.longitudes) * 0.9,
                latitude: draw(&mut prng, SQUARE.latitudes) * 0.6,
            };
            let cells = shape.cells(middle);
            let bounds = shape.bounds(middle);
            for _ in 0..20 {
                let point = Coordinates {
                    longitude: draw(&mut prng, bounds.longitudes),
                    latitude: draw(&mut prng, bounds.latitudes),
                };
                if !SQUARE.has(point) || shape.meters_within(middle, point).is_none() {
                    continue;
                }
                within += 1;
                let score = score_of(point);
                let is_covered = cells.iter().any(|cell| cell.scores().contains(&score));
                assert!(is_covered, "{point:?} in {shape:?} around {middle:?}");
            }
        }
        assert!(within > 10_000, "{within} places were within");
    }
}
