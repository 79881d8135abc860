//! Loans in snapshots and in the state's hash. Without loans they add nothing to either.
//!
//! The loans are concatenated. Each starts with varints: home, term, number, the lock's term and index, the
//! stream's term and received bytes, and a kind. A lock (0) continues with its room, its keys, and its
//! trial's clock and replies (a block); a borrowed loan (arriving 1, open 2, closed 3) with its lender. Last
//! comes the received part of the parcel, as a block.

use kvorum_base::cursor::{put_block, put_varint};
use kvorum_base::{GroupId, Index, Malformed, Reader, Term, UnixMillis};

use super::{Borrowed, LoanId, Loans, Lock, LockedAt, Parcel, ParcelTools, Phase, Wants};
use crate::hash;
use crate::position::Locator;

pub(crate) enum StoredLoan {
    Lent(Lock),
    Borrowed(Borrowed),
}

fn head(id: LoanId, since: LockedAt, parcel: &Parcel, rest: [u64; 2]) -> Vec<u8> {
    let (mut out, (stream, bytes)) = (Vec::new(), parcel.received);
    let loan = [id.home.0, id.term.0, id.number];
    let progress = [since.0.get(), since.1.get(), stream.0, bytes];
    for number in loan.into_iter().chain(progress).chain(rest) {
        put_varint(&mut out, number);
    }
    out
}

impl<'a> Loans<'a> {
    /// Yields, for each set of keys lent to or borrowed from another shard, a header and the data received.
    fn parts(self) -> impl Iterator<Item = (Vec<u8>, &'a Parcel)> {
        let locks = self.locks().iter().map(|(id, lock)| {
            let Lock {
                since,
                wants,
                room,
                returning,
                tried,
                has_expiries: _,
            } = lock;
            let mut head = head(*id, *since, returning, [0, *room]);
            wants.put(&mut head);
            put_varint(&mut head, tried.0.get());
            put_block(&mut head, &tried.1);
            (head, returning)
        });
        locks.chain(self.borrowed().iter().map(|(id, loan)| {
            let Borrowed {
                lender,
                since,
                phase,
                parcel,
            } = loan;
            let kind = 1 + *phase as u64;
            (head(*id, *since, parcel, [kind, lender.0]), parcel)
        }))
    }

    pub(crate) fn hash(self) -> u64 {
        self.parts().fold(0, |sum, (head, parcel)| {
            hash::numbers([sum, hash::bytes(&head), parcel.hash()])
        })
    }

    pub(crate) fn encode(self, locator: &Locator) -> Vec<u8> {
        let mut out = Vec::new();
        for (head, parcel) in self.parts() {
            out.extend(head);
            put_block(&mut out, &parcel.pack(parcel.clock, locator, |_| None));
        }
        out
    }
}

impl StoredLoan {
    pub(crate) fn read(
        reader: &mut Reader<'_>,
        tools: ParcelTools<'_>,
    ) -> Result<(LoanId, Self), Malformed> {
        let mut next = || reader.varint("loan");
        let id = LoanId {
            home: GroupId(next()?),
            term: Term(next()?),
            number: next()?,
        };
        let since = (Term(next()?), Index(next()?));
        let mut parcel = Parcel::default();
        parcel.received = (Term(next()?), next()?);
        let (kind, number) = (next()?, next()?);
        if kind == 0 {
            let (wants, clock) = (Wants::read(reader)?, UnixMillis(reader.varint("clock")?));
            let tried = (clock, reader.block("replies")?.to_vec());
            let mut lock = Lock::new(since, wants, number, tried);
            parcel.unpack(reader.block("parcel")?, tools, &|_| None)?;
            lock.returning = parcel;
            return Ok((id, Self::Lent(lock)));
        }
        parcel.unpack(reader.block("parcel")?, tools, &|_| None)?;
        let phase = match kind {
            1 => Phase::Arriving,
            2 if parcel.is_whole() => Phase::Open,
            3 => Phase::Closed,
            _ => return Err(reader.malformed("loan")),
        };
        let loan = Borrowed {
            lender: GroupId(number),
            since,
            phase,
            parcel,
        };
        Ok((id, Self::Borrowed(loan)))
    }
}
