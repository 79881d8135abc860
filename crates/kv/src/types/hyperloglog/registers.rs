//! The registers of a HyperLogLog (a *counter*), in Redis's byte format.
//!
//! ```text
//! | "HYLL" | form 1 | unused 3 | last estimate 8, its highest bit set if it is out of date | registers |
//!
//! long form, 0:  6 bits for each register, the lowest bits of a byte first
//! short form, 1: runs of equal registers
//!                00nnnnnn           n + 1 of 0
//!                01nnnnnn nnnnnnnn  n + 1 of 0
//!                1vvvvvnn           n + 1 of v + 1
//! ```
//!
//! A counter begins in the short (sparse) form. It changes to the long (dense) form permanently once the
//! sparse form cannot hold a value or would exceed 3000 bytes. Runs are split and merged exactly as in Redis,
//! so the same elements in the same order make the same string.
//!
//! Any client can SET such a string, so its content is untrusted.

pub(super) const REGISTERS: usize = 1 << 14;

const MARK: &[u8] = b"HYLL";
const FORM: usize = MARK.len();
const ESTIMATE: usize = 8;
const HEADER_BYTES: usize = 16;
const REGISTER_BITS: usize = 6;
const DENSE_BYTES: usize = HEADER_BYTES + REGISTERS * REGISTER_BITS / 8;
/// The longest sparse string: Redis's default.
const SPARSE_BYTES_MAX: usize = 3000;
/// The largest register value in the sparse form.
const SPARSE_VALUE_MAX: u8 = 32;
/// With more register updates than this in one command, the HyperLogLog is made dense first. It would outgrow
/// the sparse form anyway, and each sparse update is a linear scan.
const SPARSE_RAISES_MAX: usize = 4096;
/// The longest runs that one sparse opcode byte encodes: of zero registers, and of equal non-zero ones.
const ZEROS_MAX: usize = 64;
const EQUALS_MAX: usize = 4;

/// The error for a string with a HyperLogLog header but invalid content.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Corrupt;

#[derive(Clone, Copy, Debug)]
pub(super) struct Registers<'a> {
    text: &'a [u8],
}

/// A HyperLogLog that is being changed.
#[derive(Debug)]
pub(super) struct Counter {
    text: Vec<u8>,
    /// The bytes of sparse runs that were scanned to find registers.
    passed: u64,
}

/// Adjacent equal registers in the sparse form.
#[derive(Clone, Copy, Debug)]
struct Run {
    value: u8,
    len: usize,
    bytes: usize,
}

impl Run {
    /// Decodes the first sparse opcode in `bytes`.
    fn first(bytes: &[u8]) -> Result<Self, Corrupt> {
        let first = *bytes.first().ok_or(Corrupt)?;
        let low = usize::from(first & 0x3f);
        Ok(match first >> 6 {
            0 => Self {
                value: 0,
                len: low + 1,
                bytes: 1,
            },
            1 => Self {
                value: 0,
                len: (low << 8 | usize::from(*bytes.get(1).ok_or(Corrupt)?)) + 1,
                bytes: 2,
            },
            _ => Self {
                value: (first >> 2 & 0x1f) + 1,
                len: usize::from(first & 3) + 1,
                bytes: 1,
            },
        })
    }

    fn put(value: u8, len: usize, out: &mut Vec<u8>) {
        let more = len.wrapping_sub(1);
        match value {
            _ if len == 0 => {}
            0 if len > ZEROS_MAX => out.extend_from_slice(&[0x40 | (more >> 8) as u8, more as u8]),
            0 => out.push(more as u8),
            _ => out.push(0x80 | (value - 1) << 2 | more as u8),
        }
    }
}

/// Locates a dense register: its byte index, its bit offset, and the two bytes from that index on.
fn window(registers: &[u8], register: usize) -> (usize, usize, u16) {
    let bit = register * REGISTER_BITS;
    let (byte, shift) = (bit / 8, bit % 8);
    let next = registers.get(byte + 1).copied().unwrap_or(0);
    (byte, shift, u16::from_le_bytes([registers[byte], next]))
}

fn dense_value(registers: &[u8], register: usize) -> u8 {
    let (_, shift, window) = window(registers, register);
    (window >> shift) as u8 & 0x3f
}

fn set_dense(registers: &mut [u8], register: usize, value: u8) {
    let (byte, shift, window) = window(registers, register);
    let [first, next] = (window & !(0x3f << shift) | u16::from(value) << shift).to_le_bytes();
    registers[byte] = first;
    if let Some(place) = registers.get_mut(byte + 1) {
        *place = next;
    }
}

/// The bytes of eight dense registers.
const OCTET_BYTES: usize = REGISTER_BITS;

/// Unpacks eight dense 6-bit registers into one byte each.
fn unpack(octet: [u8; OCTET_BYTES]) -> [u8; 8] {
    let mut bytes = [0; 8];
    bytes[..OCTET_BYTES].copy_from_slice(&octet);
    let all = u64::from_le_bytes(bytes);
    let fours = all & 0xff_ffff | (all >> 24) << 32;
    let twos = fours & 0x0000_0fff_0000_0fff | (fours & 0x00ff_f000_00ff_f000) << 4;
    (twos & 0x003f_003f_003f_003f | (twos & 0x0fc0_0fc0_0fc0_0fc0) << 2).to_le_bytes()
}

fn pack_all(values: &[u8], registers: &mut [u8]) {
    let octets = registers.as_chunks_mut::<OCTET_BYTES>().0;
    for (octet, values) in octets.iter_mut().zip(values.as_chunks::<8>().0) {
        let add = |all: u64, value: &u8| all << REGISTER_BITS | u64::from(*value);
        octet.copy_from_slice(&values.iter().rev().fold(0, add).to_le_bytes()[..OCTET_BYTES]);
    }
}

impl<'a> Registers<'a> {
    /// Interprets a string as a counter, checking only its header and length.
    pub(super) fn of(text: &'a [u8]) -> Option<Self> {
        let is_counter = text.len() >= HEADER_BYTES && text.starts_with(MARK);
        let is_of_form = || match text[FORM] {
            0 => text.len() == DENSE_BYTES,
            form => form == 1,
        };
        (is_counter && is_of_form()).then_some(Self { text })
    }

    pub(super) fn text(self) -> &'a [u8] {
        self.text
    }

    pub(super) fn is_dense(self) -> bool {
        self.text[FORM] == 0
    }

    /// Returns the cardinality estimate that Redis has cached in the HyperLogLog's header, if it is valid.
    pub(super) fn known_estimate(self) -> Option<i64> {
        let mut bytes = [0; 8];
        bytes.copy_from_slice(&self.text[ESTIMATE..HEADER_BYTES]);
        let estimate = i64::from_le_bytes(bytes);
        (estimate >= 0).then_some(estimate)
    }

    /// Returns true if the counter is dense and none of `raises` would increase a register.
    pub(super) fn are_as_high(self, mut raises: impl Iterator<Item = (usize, u8)>) -> bool {
        let registers = &self.text[HEADER_BYTES..];
        self.is_dense() && raises.all(|(register, count)| dense_value(registers, register) >= count)
    }

    /// Merges this counter into `highest`, keeping the maximum of each register.
    pub(super) fn raise_all(self, highest: &mut [u8]) -> Result<(), Corrupt> {
        let mut rest = &self.text[HEADER_BYTES..];
        if self.is_dense() {
            // Unpacking in a separate pass lets the CPU compare many registers at once.
            let values = Vec::from_iter(rest.as_chunks().0.iter().copied().map(unpack));
            for (highest, value) in highest.iter_mut().zip(values.as_flattened()) {
                *highest = *value.max(highest);
            }
            return Ok(());
        }
        let mut at = 0;
        while !rest.is_empty() {
            let run = Run::first(rest)?;
            let equal = highest.get_mut(at..at + run.len).ok_or(Corrupt)?;
            if run.value > 0 {
                equal
                    .iter_mut()
                    .for_each(|value| *value = run.value.max(*value));
            }
            at += run.len;
            rest = &rest[run.bytes..];
        }
        if at == REGISTERS {
            Ok(())
        } else {
            Err(Corrupt)
        }
    }
}

impl Counter {
    /// Returns an empty counter, prepared for `raises` updates.
    pub(super) fn new(raises: usize) -> Self {
        let mut text = [MARK, &[1]].concat();
        text.resize(HEADER_BYTES, 0);
        if raises > SPARSE_RAISES_MAX {
            text[FORM] = 0;
            text.resize(DENSE_BYTES, 0);
        } else {
            Run::put(0, REGISTERS, &mut text);
        }
        Self { text, passed: 0 }
    }

    /// Returns a copy of `registers`, prepared for `raises` updates.
    pub(super) fn of(registers: Registers<'_>, raises: usize) -> Result<Self, Corrupt> {
        // A run covers at least one register, and takes at most two bytes.
        if registers.text.len() > HEADER_BYTES + 2 * REGISTERS {
            return Err(Corrupt);
        }
        let text = registers.text.to_vec();
        let mut counter = Self { text, passed: 0 };
        if raises > SPARSE_RAISES_MAX || counter.text.len() > SPARSE_BYTES_MAX {
            counter.lengthen()?;
        }
        Ok(counter)
    }

    /// Returns the estimated nanoseconds spent so far on updating registers.
    pub(super) fn units(&self) -> u64 {
        self.passed
    }

    /// Returns the counter's string, with the cached estimate marked as stale.
    pub(super) fn into_text(mut self) -> Vec<u8> {
        self.text[HEADER_BYTES - 1] |= 0x80;
        self.text
    }

    /// Raises a register to `count`. Returns whether it was lower.
    pub(super) fn raise(&mut self, register: usize, count: u8) -> Result<bool, Corrupt> {
        if self.text[FORM] == 1 {
            if count <= SPARSE_VALUE_MAX
                && let Some(is_raised) = self.raise_sparse(register, count)?
            {
                return Ok(is_raised);
            }
            self.lengthen()?;
        }
        let registers = &mut self.text[HEADER_BYTES..];
        let is_lower = dense_value(registers, register) < count;
        if is_lower {
            set_dense(registers, register, count);
        }
        Ok(is_lower)
    }

    /// Sets all registers to `highest`, whose values must be at least the current ones.
    pub(super) fn raise_to(&mut self, highest: &[u8]) -> Result<(), Corrupt> {
        for (register, count) in highest.iter().enumerate().filter(|(_, count)| **count > 0) {
            if self.text[FORM] == 0 {
                pack_all(highest, &mut self.text[HEADER_BYTES..]);
                break;
            }
            self.raise(register, *count)?;
        }
        Ok(())
    }

    /// Raises a register in the sparse form, and returns whether it changed; `None` if it needs the dense
    /// form.
    fn raise_sparse(&mut self, register: usize, count: u8) -> Result<Option<bool>, Corrupt> {
        let (mut before, mut at, mut first) = (HEADER_BYTES, HEADER_BYTES, 0);
        let run = loop {
            let run = Run::first(&self.text[at..])?;
            if register < first + run.len {
                break run;
            }
            before = at;
            at += run.bytes;
            first += run.len;
        };
        self.passed += (at - HEADER_BYTES) as u64;
        if run.value >= count {
            return Ok(Some(false));
        }
        let mut parts = Vec::with_capacity(5);
        Run::put(run.value, register - first, &mut parts);
        Run::put(count, 1, &mut parts);
        Run::put(run.value, first + run.len - register - 1, &mut parts);
        let len = self.text.len() - run.bytes + parts.len();
        if len > self.text.len() && len > SPARSE_BYTES_MAX {
            return Ok(None);
        }
        self.text.splice(at..at + run.bytes, parts);
        self.join_runs(before);
        Ok(Some(true))
    }

    /// Merges adjacent runs with equal values, among the first few sparse runs from byte `at` on.
    fn join_runs(&mut self, mut at: usize) {
        const STEPS: usize = 5;
        for _ in 0..STEPS {
            let Ok(run) = Run::first(&self.text[at..]) else {
                return;
            };
            let next = Run::first(&self.text[at + run.bytes..]);
            let joined = next.ok().filter(|next| {
                run.value > 0 && run.value == next.value && run.len + next.len <= EQUALS_MAX
            });
            match joined {
                Some(next) => {
                    let mut both = Vec::with_capacity(1);
                    Run::put(run.value, run.len + next.len, &mut both);
                    self.text.splice(at..at + run.bytes + next.bytes, both);
                }
                None => at += run.bytes,
            }
        }
    }

    /// Converts the counter to the dense form, if it is sparse.
    pub(super) fn lengthen(&mut self) -> Result<(), Corrupt> {
        let short = Registers { text: &self.text };
        if short.is_dense() {
            return Ok(());
        }
        let mut highest = vec![0; REGISTERS];
        short.raise_all(&mut highest)?;
        self.text.truncate(HEADER_BYTES);
        self.text[FORM] = 0;
        self.text.resize(DENSE_BYTES, 0);
        pack_all(&highest, &mut self.text[HEADER_BYTES..]);
        Ok(())
    }
}

/// Estimates the cardinality (Ertl, "New cardinality estimation algorithms for HyperLogLog sketches",
/// algorithm 6). Register values that no element can produce may overflow the estimate; the result then
/// matches Redis's.
pub(super) fn estimate(registers: &[u8]) -> i64 {
    /// The largest register value that an element can produce.
    const COUNT_MAX: usize = 51;
    /// 1 / (2 ln 2).
    const ALPHA: f64 = 0.721_347_520_444_481_7;
    // Count register values in eight histograms. Adjacent registers are often equal, so with one histogram
    // each increment would stall on the previous one.
    let mut tables = [[0u32; 64]; 8];
    for values in registers.as_chunks::<8>().0 {
        for (numbers, value) in tables.iter_mut().zip(values) {
            numbers[usize::from(value & 0x3f)] += 1;
        }
    }
    let all = REGISTERS as f64;
    let number = |count: usize| f64::from(tables.iter().map(|numbers| numbers[count]).sum::<u32>());
    let mut sum = all * tau((all - number(COUNT_MAX)) / all);
    for count in (1..COUNT_MAX).rev() {
        sum = (sum + number(count)) * 0.5;
    }
    sum += all * sigma(number(0) / all);
    let estimate = (ALPHA * all * all / sum).round();
    if estimate < i64::MAX as f64 {
        estimate as i64
    } else {
        i64::MIN
    }
}

/// Returns the estimator's correction for registers that are zero.
fn sigma(mut part: f64) -> f64 {
    if part == 1.0 {
        return f64::INFINITY;
    }
    let (mut factor, mut sum) = (1.0, part);
    loop {
        let before = sum;
        part *= part;
        sum += part * factor;
        factor += factor;
        if sum == before {
            return sum;
        }
    }
}

/// Returns the estimator's correction for saturated registers.
fn tau(mut part: f64) -> f64 {
    if part == 0.0 || part == 1.0 {
        return 0.0;
    }
    let (mut factor, mut sum) = (1.0, 1.0 - part);
    loop {
        let before = sum;
        part = part.sqrt();
        factor *= 0.5;
        sum -= (1.0 - part) * (1.0 - part) * factor;
        if sum == before {
            return sum / 3.0;
        }
    }
}

#[cfg(test)]
mod tests {
    use kvorum_base::Prng;

    use super::*;

    fn values(counter: &Counter) -> Result<Vec<u8>, Corrupt> {
        let registers = Registers::of(&counter.text).expect("a counter");
        let mut values = vec![0; REGISTERS];
        registers.raise_all(&mut values)?;
        Ok(values)
    }

    #[test]
    fn raising_all_registers_at_once_gives_the_same_string() {
        let mut prng = Prng::new(4);
        for (share, count_max) in [(100, 5), (3, 20), (1, 63)] {
            let draw = |_| match prng.below(share) {
                0 => prng.below(count_max + 1) as u8,
                _ => 0,
            };
            let highest = Vec::from_iter((0..REGISTERS).map(draw));
            let (mut at_once, mut singly) = (Counter::new(0), Counter::new(0));
            at_once.raise_to(&highest).expect("a counter");
            for (register, count) in highest.iter().enumerate().filter(|(_, count)| **count > 0) {
                singly.raise(register, *count).expect("a counter");
            }
            assert_eq!(at_once.units(), singly.units());
            assert!(at_once.text == singly.text);
            assert_eq!(values(&at_once), Ok(highest));
        }
    }

    #[test]
    fn registers_are_what_they_were_raised_to() {
        for (seed, count_max) in [(1, 3), (2, 33), (3, 40)] {
            let (mut prng, mut twin) = (Prng::new(seed), vec![0; REGISTERS]);
            let mut counter = Counter::new(0);
            for step in 0..5000 {
                // Nearby registers, so that runs are split and merged.
                let register = prng.below(200 + 3 * step) as usize;
                let count = 1 + prng.below(count_max) as u8;
                let is_raised = counter.raise(register, count);
                assert_eq!(is_raised, Ok(twin[register] < count), "step {step}");
                twin[register] = twin[register].max(count);
                if step % 100 == 0 {
                    assert_eq!(values(&counter), Ok(twin.clone()), "step {step}");
                }
            }
            let registers = Registers::of(&counter.text).expect("a counter");
            assert!(registers.is_dense());
            assert!(registers.are_as_high(twin.into_iter().enumerate()));
        }
    }

    #[test]
    fn any_bytes_are_read_without_panic() {
        let mut prng = Prng::new(1);
        for _ in 0..20_000 {
            let mut text = Counter::new(0).into_text();
            text.truncate(HEADER_BYTES);
            let most = [256, 128][prng.index(2)];
            let len = prng.below(200);
            text.extend((0..len).map(|_| prng.below(most) as u8));
            let registers = Registers::of(&text).expect("what looks like a counter");
            let is_whole = registers.raise_all(&mut vec![0; REGISTERS]).is_ok();
            let mut counter = Counter::of(registers, 4).expect("a short one");
            for _ in 0..4 {
                let register = prng.below(REGISTERS as u64) as usize;
                let is_raised = counter.raise(register, 1 + prng.below(33) as u8);
                assert!(is_raised.is_ok() || !is_whole);
            }
            assert!(values(&counter).is_ok() || !is_whole);
        }
    }

    #[test]
    fn estimates_are_near() {
        for count in [0, 1, 100, 5000, 100_000] {
            let (mut prng, mut registers) = (Prng::new(count), vec![0; REGISTERS]);
            for _ in 0..count {
                let seen = 1 + prng.next_u64().trailing_zeros().min(50) as u8;
                let register = &mut registers[prng.below(REGISTERS as u64) as usize];
                *register = seen.max(*register);
            }
            let estimate = estimate(&registers).unsigned_abs();
            assert!(
                estimate.abs_diff(count) <= count / 25,
                "{estimate} of {count}"
            );
        }
        assert_eq!(estimate(&[63; REGISTERS]), i64::MIN);
    }
}
