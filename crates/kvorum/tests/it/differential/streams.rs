//! Random requests on streams.
//!
//! Ids are named, since those of `*` are each server's own: all are of one millisecond, so that they can be
//! guessed by requests about old entries. Who waits does so in vain, and not for long. Trimming that
//! need not be exact takes out all or nothing, since the nodes of the two trees differ.

use super::permitted::Agree;
use super::requests::{Args, Maker, args_from};

const WRONG_IDS: &[&str] = &[
    "", "x", "-", "+", "5-", "5-x", "-5", "5-1-1", "0-0", "(5", " 5",
];
const ENDS: &[&str] = &[
    "-", "-", "+", "+", "5", "(5", "5-10", "(5-10", "6", "x", "(", "(-", "(0-0", "",
];
const GROUPS: &[&str] = &["g0", "g0", "g1"];
const CONSUMERS: &[&str] = &["c0", "c1", "c2"];
/// Since 7.2 who claims is a consumer even if there was nothing to claim; so it has a name of its own.
const CLAIMER: &str = "claimer";
/// The same of who reads: so one that is made by name never does.
const MADE: &str = "made";

impl Maker {
    pub(super) fn stream(&mut self) -> (Args, Agree) {
        let key = self.typed(4);
        let name = self.one(&[
            "XADD",
            "XADD",
            "XADD",
            "XADD",
            "XADD",
            "XDEL",
            "XTRIM",
            "XSETID",
            "XLEN",
            "XRANGE",
            "XREVRANGE",
            "XREAD",
            "XREADGROUP",
            "XREADGROUP",
            "XREADGROUP",
            "XACK",
            "XPENDING",
            "XCLAIM",
            "XAUTOCLAIM",
            "XGROUP",
            "XGROUP",
            "XINFO",
        ]);
        let mut args = vec![name.as_bytes().to_vec(), key];
        match name {
            "XADD" => self.addition(&mut args),
            "XDEL" => args.extend(self.ids()),
            "XTRIM" => self.trimming(&mut args),
            "XSETID" => {
                // A right one may be below an id that was deleted, which is only refused since 7.2.
                let others = [
                    "x",
                    "5-1 FOO 1",
                    "5-1 ENTRIESADDED -1",
                    "5-1 ENTRIESADDED x",
                    "5-1 MAXDELETEDID 5-2",
                    "5-1 MAXDELETEDID",
                ];
                args.extend(args_from(self.one(&others)));
            }
            "XRANGE" | "XREVRANGE" => {
                args.extend([self.end(), self.end()]);
                self.maybe_count(&mut args);
            }
            "XREAD" | "XREADGROUP" => return (self.reading(name), Agree::Exact),
            "XACK" => {
                args.push(self.plain(GROUPS));
                args.extend(self.ids());
            }
            "XPENDING" => {
                args.push(self.plain(GROUPS));
                self.pending_range(&mut args);
                return (args, Agree::Texts);
            }
            "XCLAIM" | "XAUTOCLAIM" => self.claim(&mut args, name == "XCLAIM"),
            "XGROUP" => args = self.group(args.remove(1)),
            "XINFO" => {
                let about = self.text(&["STREAM", "GROUPS", "FOO"]);
                args.insert(1, about);
                return (args, Agree::Texts);
            }
            _ => {}
        }
        (args, Agree::Exact)
    }

    fn plain(&mut self, texts: &[&str]) -> Vec<u8> {
        self.one(texts).as_bytes().to_vec()
    }

    fn id(&mut self) -> Vec<u8> {
        if self.prng.chance(1, 20) {
            return self.plain(WRONG_IDS);
        }
        format!("5-{}", self.prng.below(80)).into_bytes()
    }

    fn ids(&mut self) -> Args {
        (0..self.prng.range(1, 8)).map(|_| self.id()).collect()
    }

    fn end(&mut self) -> Vec<u8> {
        if self.prng.chance(1, 2) {
            self.id()
        } else {
            self.plain(ENDS)
        }
    }

    fn maybe_count(&mut self, args: &mut Args) {
        if self.prng.chance(1, 2) {
            args.extend([self.text(&["COUNT", "COUNT", "COUNT", "FOO"]), self.place()]);
        }
    }

    fn addition(&mut self, args: &mut Args) {
        if self.prng.chance(1, 10) {
            args.push(self.text(&["NOMKSTREAM"]));
        }
        if self.prng.chance(1, 6) {
            self.trimming(args);
        }
        args.push(if self.prng.chance(1, 12) {
            self.id()
        } else {
            b"5-*".to_vec()
        });
        for field in self.members() {
            args.extend([field, self.value()]);
        }
    }

    fn trimming(&mut self, args: &mut Args) {
        if self.prng.chance(1, 5) {
            let rough = [
                "MAXLEN ~ 0",
                "MAXLEN ~ 5000",
                "MAXLEN ~ 0 LIMIT 0",
                "MINID ~ 0",
                "MINID ~ 6",
                "MAXLEN ~ -1",
                "MAXLEN ~ 5 LIMIT -1",
                "MAXLEN 5 LIMIT 5",
                "MAXLEN 5 MINID 5",
                "LIMIT 5",
                "LIMIT 0",
                "MAXLEN x",
                "FOO 5",
            ];
            return args.extend(args_from(self.one(&rough)));
        }
        let sign = self.one(&["", "="]);
        let (way, value) = if self.prng.chance(1, 2) {
            ("MAXLEN", self.prng.below(60).to_string().into_bytes())
        } else {
            ("MINID", self.id())
        };
        args.push(self.text(&[way]));
        if !sign.is_empty() {
            args.push(sign.as_bytes().to_vec());
        }
        args.push(value);
    }

    fn reading(&mut self, name: &str) -> Args {
        let mut args = args_from(name);
        let is_group = name == "XREADGROUP";
        if is_group {
            args.extend([
                self.text(&["GROUP"]),
                self.plain(GROUPS),
                self.plain(CONSUMERS),
            ]);
            if self.prng.chance(1, 5) {
                args.push(self.text(&["NOACK"]));
            }
        }
        if self.prng.chance(2, 3) {
            args.extend([self.text(&["COUNT"]), self.place()]);
        }
        if self.prng.chance(1, 30) {
            let others = [
                "BLOCK 1",
                "BLOCK x",
                "BLOCK -1",
                "BLOCK 9223372036854775808",
                "FOO",
                "COUNT x",
            ];
            args.extend(args_from(self.one(&others)));
        }
        args.push(self.text(&["STREAMS"]));
        let count = self.prng.range(1, 3);
        args.extend((0..count).map(|_| self.typed(4)));
        for _ in 0..count {
            args.push(match self.prng.below(12) {
                0 => self.plain(&["$"]),
                1 => self.plain(&[">"]),
                2 => self.plain(&["0"]),
                3..6 => match self.id() {
                    id if id == b"+" && !is_group => b"-".to_vec(),
                    id => id,
                },
                _ if is_group => b">".to_vec(),
                _ => b"0".to_vec(),
            });
        }
        args
    }

    fn pending_range(&mut self, args: &mut Args) {
        if self.prng.chance(1, 3) {
            return;
        }
        if self.prng.chance(1, 4) {
            let idle = self.plain(&["0", "0", "999999999", "x", "-1"]);
            args.extend([self.text(&["IDLE"]), idle]);
        }
        args.extend([self.end(), self.end(), self.place()]);
        if self.prng.chance(1, 3) {
            args.push(self.plain(CONSUMERS));
        }
    }

    fn claim(&mut self, args: &mut Args, is_by_id: bool) {
        let idle = self.plain(&["0", "0", "0", "0", "-5", "999999999", "x"]);
        args.extend([self.plain(GROUPS), CLAIMER.as_bytes().to_vec(), idle]);
        if !is_by_id {
            args.push(self.end());
            self.maybe_count(args);
        } else {
            args.extend(self.ids());
            for _ in 0..self.prng.below(3) {
                let option = self.one(&[
                    "FORCE",
                    "FORCE",
                    "IDLE 5",
                    "TIME 5",
                    "RETRYCOUNT 3",
                    "RETRYCOUNT x",
                    "LASTID 5-20",
                    "LASTID x",
                    "IDLE",
                    "FOO",
                ]);
                args.extend(args_from(option));
            }
        }
        if self.prng.chance(1, 3) {
            args.push(self.text(&["JUSTID"]));
        }
    }

    fn group(&mut self, key: Vec<u8>) -> Args {
        let name = self.one(&[
            "CREATE",
            "CREATE",
            "CREATE",
            "SETID",
            "DESTROY",
            "CREATECONSUMER",
            "DELCONSUMER",
        ]);
        let mut args = vec![
            b"XGROUP".to_vec(),
            self.text(&[name]),
            key,
            self.plain(GROUPS),
        ];
        match name {
            "CREATE" | "SETID" => {
                args.push(match self.prng.below(4) {
                    0 => self.id(),
                    1 => b"$".to_vec(),
                    _ => b"0".to_vec(),
                });
                if self.prng.chance(1, 2) {
                    let options = [
                        "MKSTREAM",
                        "MKSTREAM",
                        "ENTRIESREAD 0",
                        "ENTRIESREAD x",
                        "FOO",
                    ];
                    args.extend(args_from(self.one(&options)));
                }
            }
            "CREATECONSUMER" => args.push(self.plain(&[MADE])),
            "DELCONSUMER" => args.push(self.plain(&["c0", "c1", CLAIMER, MADE])),
            _ => {}
        }
        args
    }
}
