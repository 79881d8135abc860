//! Random requests that compute something of what keys hold: SORT, places on the earth, counters of elements.
//!
//! They have keys of their own, so that what is compared has one answer: no two places are as far from a
//! third, and no text has a zero byte, which ends it for Redis when it sorts. A Redis Cluster 7.0 takes no
//! patterns for other keys in SORT; beside one that stands alone they are sent.
//! What a counter holds is not read: Redis keeps its last estimate there.

use super::permitted::Agree;
use super::requests::{Args, Maker, args_from};

/// A list, a set and a sorted set to be sorted.
const SORTED: [&str; 3] = ["{a}numbers", "{a}members", "{a}scores"];
const UNITS: &[&str] = &["m", "km", "KM", "mi", "ft", "km", "km", "yards"];

impl Maker {
    pub(super) fn derived(&mut self) -> (Args, Agree) {
        match self.prng.below(5) {
            0 | 1 => self.sorting(),
            2 | 3 => self.points(),
            _ => (self.counter(), Agree::Exact),
        }
    }

    fn small(&mut self) -> Vec<u8> {
        let number = self.prng.below(60);
        match self.prng.below(150) {
            0 => format!("m{number}"),
            1 => String::new(),
            2 => format!("{number}.5"),
            _ => number.to_string(),
        }
        .into_bytes()
    }

    fn sorting(&mut self) -> (Args, Agree) {
        let at = self.prng.index(3);
        let mut args = args_from(SORTED[at]);
        match self.prng.below(12) {
            0 => args.insert(0, b"DEL".to_vec()),
            1..=3 => {
                args.insert(0, [&b"RPUSH"[..], b"SADD", b"ZADD"][at].to_vec());
                for _ in 0..self.prng.range(1, 6) {
                    if at == 2 {
                        args.push(self.prng.below(9).to_string().into_bytes());
                    }
                    args.push(self.small());
                }
            }
            _ => return self.sort(args, at),
        }
        (args, Agree::Exact)
    }

    fn sort(&mut self, mut args: Args, at: usize) -> (Args, Agree) {
        // It may hold anything.
        let is_other = self.prng.chance(1, 30);
        if is_other {
            args = vec![self.typed(0)];
        }
        args.insert(
            0,
            args_from(self.one(&["SORT", "SORT", "SORT_RO"])).concat(),
        );
        let stores = self.prng.chance(1, 3);
        // The order of a set is each server's own.
        let is_weighed = self.for_router && self.prng.chance(1, 4);
        if is_weighed {
            args.extend(args_from("BY {a}sum*"));
        } else if self.prng.chance(1, 4) && !is_other && (at != 1 || stores) {
            args.extend(args_from("BY nosort"));
        }
        for _ in 0..self.prng.below(4) {
            let option = self.one(&["ASC", "DESC", "ALPHA", "ALPHA", "LIMIT", "LIMIT", "FOO"]);
            match option {
                "FOO" if !self.prng.chance(1, 8) => continue,
                // Texts that are equal are in no order there.
                "ALPHA" if is_weighed => continue,
                "LIMIT" => args.extend([option.into(), self.place(), self.place()]),
                _ => args.push(self.any_case(option.as_bytes())),
            }
        }
        if self.for_router && self.prng.chance(1, 4) {
            args.extend(args_from("GET # GET {a}hash*->m1 GET {a}*"));
        }
        if stores {
            args.extend([b"STORE".to_vec(), self.typed(1)]);
        }
        (args, Agree::Exact)
    }

    /// So many degrees to either side, with digits enough that no two places are one.
    fn degrees(&mut self, most: u64) -> Vec<u8> {
        if self.prng.chance(1, 100) {
            return self.one(&["x", "", "181", "-90", "inf"]).into();
        }
        let whole = self.prng.below(2 * most) as i64 - most as i64;
        format!("{whole}.{:07}", self.prng.below(10_000_000)).into_bytes()
    }

    fn point_on_earth(&mut self) -> Args {
        vec![self.degrees(180), self.degrees(85)]
    }

    fn spot(&mut self) -> Vec<u8> {
        format!("m{}", self.prng.below(50)).into_bytes()
    }

    fn earth(&mut self) -> Vec<u8> {
        if self.prng.chance(1, 40) {
            return self.typed(1);
        }
        format!("{{a}}earth{}", self.prng.below(2)).into_bytes()
    }

    /// A length of any magnitude, and its unit.
    fn length(&mut self) -> Vec<u8> {
        match self.prng.below(40) {
            0 => self.one(&["x", "-1", "0", "inf"]).into(),
            _ => (1 << self.prng.below(26)).to_string().into_bytes(),
        }
    }

    fn points(&mut self) -> (Args, Agree) {
        let name = self.one(&[
            "GEOADD",
            "GEOADD",
            "GEOADD",
            "GEOPOS",
            "GEOHASH",
            "GEODIST",
            "GEOSEARCH",
            "GEOSEARCH",
            "GEOSEARCHSTORE",
            "GEORADIUS",
            "GEORADIUS_RO",
            "GEORADIUSBYMEMBER",
            "GEORADIUSBYMEMBER_RO",
            "ZRANGE",
        ]);
        let mut args = vec![name.as_bytes().to_vec(), self.earth()];
        match name {
            "GEOADD" => {
                for _ in 0..self.prng.below(2) {
                    args.push(self.one(&["NX", "XX", "CH", "ch"]).into());
                }
                for _ in 0..self.prng.range(1, 5) {
                    args.extend(self.point_on_earth());
                    args.push(self.spot());
                }
            }
            "GEOPOS" | "GEOHASH" => args.extend([self.spot(), self.spot()]),
            "GEODIST" => args.extend([self.spot(), self.spot(), self.one(UNITS).into()]),
            "ZRANGE" => {
                // Distances as scores have digits that an old Redis writes otherwise.
                args[1] = b"{a}far".to_vec();
                args.extend(args_from("0 -1"));
            }
            _ => self.search(name, &mut args),
        }
        (args, Agree::Exact)
    }

    fn search(&mut self, name: &str, args: &mut Args) {
        let is_old = name.starts_with("GEORADIUS");
        if name == "GEOSEARCHSTORE" {
            args.insert(1, b"{a}far".to_vec());
        }
        if !is_old {
            match self.prng.chance(1, 2) {
                true => args.extend([b"FROMMEMBER".to_vec(), self.spot()]),
                false => {
                    args.push(b"FROMLONLAT".to_vec());
                    args.extend(self.point_on_earth());
                }
            }
            match self.prng.chance(1, 2) {
                true => args.push(b"BYRADIUS".to_vec()),
                false => args.extend([b"BYBOX".to_vec(), self.length()]),
            }
        } else if name.contains("MEMBER") {
            args.push(self.spot());
        } else {
            args.extend(self.point_on_earth());
        }
        args.extend([self.length(), self.one(UNITS).into()]);
        for _ in 0..self.prng.below(4) {
            let options = [
                "WITHDIST",
                "WITHHASH",
                "WITHCOORD",
                "ASC",
                "DESC",
                "COUNT",
                "ANY",
            ];
            let option = self.one(&options);
            args.push(self.any_case(option.as_bytes()));
            if option == "COUNT" {
                args.push(self.prng.range(1, 12).to_string().into_bytes());
            }
        }
        if is_old && self.prng.chance(1, 4) {
            args.extend(args_from(
                self.one(&["STORE {a}earth1", "STOREDIST {a}far"]),
            ));
        } else if name == "GEOSEARCHSTORE" && self.prng.chance(1, 2) {
            args.push(b"STOREDIST".to_vec());
        }
    }

    fn counter(&mut self) -> Args {
        let key = |maker: &mut Self| match maker.prng.chance(1, 60) {
            true => maker.key(),
            false => format!("{{a}}seen{}", maker.prng.below(3)).into_bytes(),
        };
        let name = self.one(&["PFADD", "PFADD", "PFADD", "PFCOUNT", "PFCOUNT", "PFMERGE"]);
        let mut args = vec![name.as_bytes().to_vec(), key(self)];
        if name == "PFADD" {
            let count = [0, 1, 3, 3, 40, 900][self.prng.index(6)];
            args.extend((0..count).map(|_| self.prng.below(30_000).to_string().into_bytes()));
        } else {
            args.extend((0..self.prng.below(3)).map(|_| key(self)));
        }
        args
    }
}
