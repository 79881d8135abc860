//! Random requests on strings as bits, and on keys whatever they hold.

use kvorum_resp::number::parse_integer;

use super::permitted::Agree;
use super::requests::{Args, Maker, args_from};

const OFFSETS: &[&str] = &[
    "0",
    "1",
    "7",
    "8",
    "9",
    "63",
    "100",
    "1000",
    "-1",
    // Long, but with room for APPEND below the limit that Redis is given here.
    "268000000",
    "4294967296",
    "#1",
    "#7",
    "x",
    "",
];

const TYPES: &[&str] = &[
    "u1", "u2", "u5", "u8", "u13", "u32", "u63", "i1", "i2", "i5", "i8", "i33", "i64", "u64",
    "i65", "u0", "i", "x8", "",
];

/// The lowest operand of BITFIELD: see [`super::permitted`].
const LOWEST: i64 = i64::MIN / 2;

impl Maker {
    fn word(&mut self, texts: &[&str]) -> Vec<u8> {
        self.one(texts).as_bytes().to_vec()
    }

    /// Mostly near the begin: a long string in every reply would take all of the time.
    fn offset(&mut self) -> Vec<u8> {
        match self.prng.below(40) {
            0 => self.word(OFFSETS),
            _ => self.prng.below(300).to_string().into_bytes(),
        }
    }

    /// A place in a string, from either end.
    fn byte_place(&mut self) -> Vec<u8> {
        let place = self.prng.below(60) as i64 - 30;
        place.to_string().into_bytes()
    }

    pub(super) fn bits(&mut self) -> (Args, Agree) {
        let key = self.key();
        let name = |name: &str| name.as_bytes().to_vec();
        let args = match self.prng.below(12) {
            0..=1 => {
                let bit = self.word(&["0", "1", "1", "1", "2", "-1", "x"]);
                vec![name("SETBIT"), key, self.offset(), bit]
            }
            2 => vec![name("GETBIT"), key, self.offset()],
            3..=4 => self.part(vec![name("BITCOUNT"), key]),
            5..=6 => {
                let bit = self.word(&["0", "1"]);
                let args = vec![name("BITPOS"), key, bit];
                if self.prng.chance(1, 4) {
                    [args, vec![self.byte_place()]].concat()
                } else {
                    self.part(args)
                }
            }
            7 => self.bitop(),
            8 => self.lcs(),
            9 => {
                let mut args = vec![name("BITFIELD_RO"), key];
                for _ in 0..self.prng.below(4) {
                    args.extend([name("GET"), self.word(TYPES), self.offset()]);
                }
                args
            }
            _ => self.bitfield(key),
        };
        (args, Agree::Exact)
    }

    /// Sometimes a start and an end, sometimes with what they count. None is wrong: Redis 7.0 looks at them
    /// only if the key is there.
    fn part(&mut self, mut args: Args) -> Args {
        if self.prng.chance(2, 3) {
            args.extend([self.byte_place(), self.byte_place()]);
            if self.prng.chance(1, 2) {
                args.push(self.word(&["BIT", "bit", "BYTE", "byte"]));
            }
        }
        args
    }

    fn bitop(&mut self) -> Args {
        let operation = self.word(&["AND", "or", "XOR", "NOT", "NOT", "NAND"]);
        let mut args = vec![b"BITOP".to_vec(), operation, self.key_of_one_slot()];
        for _ in 0..self.prng.range(1, 3) {
            args.push(self.key_of_one_slot());
        }
        args
    }

    fn lcs(&mut self) -> Args {
        let mut args = vec![
            b"LCS".to_vec(),
            self.key_of_one_slot(),
            self.key_of_one_slot(),
        ];
        for _ in 0..self.prng.below(4) {
            let option = self.one(&["LEN", "IDX", "idx", "WITHMATCHLEN", "MINMATCHLEN", "FOO"]);
            args.push(option.as_bytes().to_vec());
            if option == "MINMATCHLEN" {
                args.push(self.word(&["0", "1", "2", "5", "-1", "x"]));
            }
        }
        args
    }

    fn bitfield(&mut self, key: Vec<u8>) -> Args {
        let mut args = vec![b"BITFIELD".to_vec(), key];
        for _ in 0..self.prng.below(5) {
            let verb = self.one(&["GET", "SET", "set", "INCRBY", "INCRBY", "OVERFLOW"]);
            args.push(verb.as_bytes().to_vec());
            if verb == "OVERFLOW" {
                args.push(self.word(&["WRAP", "SAT", "sat", "FAIL", "FAIL", "FOO"]));
                continue;
            }
            // Most types are right, or no request of several steps would be.
            let types = if self.prng.chance(1, 20) {
                TYPES
            } else {
                &TYPES[..13]
            };
            let offset = match self.prng.chance(1, 4) {
                true => format!("#{}", self.prng.below(20)).into_bytes(),
                false => self.offset(),
            };
            args.extend([self.word(types), offset]);
            if verb != "GET" {
                let number = self.number();
                let is_low = parse_integer(&number).is_some_and(|number| number < LOWEST);
                args.push(if is_low {
                    LOWEST.to_string().into()
                } else {
                    number
                });
            }
        }
        args
    }

    /// Keys that get other names, are copied, listed and looked at.
    pub(super) fn naming(&mut self) -> (Args, Agree) {
        let name = |name: &str| name.as_bytes().to_vec();
        let (one, other) = (self.key_of_one_slot(), self.key_of_one_slot());
        match self.prng.below(17) {
            0..=2 => (vec![name("RENAME"), one, other], Agree::Exact),
            3..=4 => (vec![name("RENAMENX"), one, other], Agree::Exact),
            5..=8 => {
                let mut args = vec![name("COPY"), one, other];
                for _ in 0..self.prng.below(3) {
                    args.extend(args_from(self.one(&[
                        "REPLACE", "replace", "REPLACE", "DB 0", "DB 1", "DB x", "DB", "FOO",
                    ])));
                }
                (args, Agree::Exact)
            }
            9..=10 => (vec![name("KEYS"), self.pattern()], Agree::AnyOrder(1)),
            11 => (vec![name("RANDOMKEY")], Agree::Kind),
            12 => {
                let verb = self.word(&["ENCODING", "REFCOUNT"]);
                (vec![name("OBJECT"), verb, one], Agree::Kind)
            }
            13 => (vec![name("OBJECT"), name("FREQ"), one], Agree::Exact),
            14 => {
                let args = args_from(self.one(&[
                    "OBJECT",
                    "OBJECT FOO x",
                    "OBJECT ENCODING",
                    "OBJECT ENCODING none",
                    "OBJECT IDLETIME none",
                    "OBJECT REFCOUNT none x",
                    "MEMORY",
                    "MEMORY FOO",
                    "MEMORY USAGE none",
                    "MEMORY USAGE none SAMPLES 1",
                    "DUMP none",
                    "RESTORE",
                    "KEYS",
                    "KEYS a b",
                    "RANDOMKEY x",
                ]));
                (args, Agree::Exact)
            }
            15 => {
                let database = self.word(&["0", "1", "1", "16", "-1", "x"]);
                (vec![name("MOVE"), one, database], Agree::Exact)
            }
            _ => (vec![name("MEMORY"), name("USAGE"), one], Agree::Kind),
        }
    }

    /// RESTORE with a payload that is none, or with words that are wrong before it is looked at.
    pub(super) fn wrong_restore(&mut self) -> (Args, Agree) {
        let ttl = self.word(&["0", "0", "100000", "-1", "x", ""]);
        let mut args = vec![b"RESTORE".to_vec(), self.key(), ttl, b"no payload".to_vec()];
        self.restore_options(&mut args);
        (args, Agree::Exact)
    }

    pub(super) fn restore_options(&mut self, args: &mut Args) {
        for _ in 0..self.prng.below(3) {
            args.extend(args_from(self.one(&[
                "REPLACE",
                "replace",
                "REPLACE",
                "IDLETIME 5",
                "FREQ 5",
                "IDLETIME -1",
                "FREQ 256",
                "FREQ x",
                "IDLETIME",
                "FOO",
            ])));
        }
    }
}
