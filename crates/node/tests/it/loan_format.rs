//! The bytes of loans: steps in the log, and a parcel.

use std::borrow::Cow;

use kvorum_base::{GroupId, Index, Term, UnixMillis};
use kvorum_kv::loans::{LoanId, ParcelChunk, Wants};
use kvorum_kv::{Fixed, Keyspace};
use kvorum_node::format::loans::{EpochBurst, EpochStep, LoanStep, fuzz, put_step, read_step};

use crate::formats::drive;

const ID: LoanId = LoanId {
    home: GroupId(1),
    term: Term(2),
    number: 3,
};
const SINCE: (Term, Index) = (Term(4), Index(5));

fn wants() -> Wants {
    let mut wants = Wants::default();
    wants.add(b"k", true);
    wants
}

fn chunk(bytes: &[u8]) -> ParcelChunk {
    ParcelChunk {
        stream: Term(6),
        offset: 0,
        is_last: true,
        bytes: bytes.to_vec().into(),
    }
}

#[test]
fn steps_have_their_bytes_and_survive_noise() {
    let fixed = Fixed {
        clock: UnixMillis(7),
        seed: 8,
    };
    let epoch = EpochStep {
        trials: vec![ID],
        own: b"t",
        bursts: vec![EpochBurst {
            id: None,
            parts: vec![(0, 2), (1, 9)],
        }],
    };
    let steps: [(LoanStep<'_>, &[u8]); 8] = [
        (
            LoanStep::Run(Some(fixed), vec![ID], b"c"),
            b"\x01\x01\x07\x08\x01\x01\x02\x03c",
        ),
        (
            LoanStep::Lend(ID, Cow::Owned(wants())),
            b"\x02\x01\x02\x03\x01\x01k\x01\0\0",
        ),
        (
            LoanStep::Borrow(ID, (GroupId(9), SINCE), chunk(b"p")),
            b"\x03\x01\x02\x03\x09\x04\x05\x06\0\x01\x01p",
        ),
        (LoanStep::Close(ID), b"\x04\x01\x02\x03"),
        (
            LoanStep::Return(ID, SINCE, chunk(b"p")),
            b"\x05\x01\x02\x03\x04\x05\x06\0\x01\x01p",
        ),
        (LoanStep::Forget(vec![ID]), b"\x06\x01\x02\x03"),
        (
            LoanStep::Epoch(epoch),
            b"\x07\x01\x01\x02\x03\x01t\0\x02\0\x02\x01\x09",
        ),
        (LoanStep::Reply, b"\x08"),
    ];
    // An ask and an offer.
    let mut samples = vec![
        b"\x01\x09\x07\x01\x02\x03\x01\x07\x01\0\x01\x01k\x01\0\0".to_vec(),
        b"\x09\x01\x07\x01\x02\x03\x04\x04\x05\x06\0\x01\x01p".to_vec(),
    ];
    for (step, golden) in steps {
        let mut bytes = Vec::new();
        put_step(&mut bytes, &step);
        assert_eq!(bytes, [b"\xff\xff", golden].concat());
        assert_eq!(read_step(&bytes), Ok(step));
        samples.push(golden.to_vec());
    }
    drive(8, &samples, fuzz);
}

#[test]
fn a_parcel_has_its_bytes_and_survives_noise() {
    // The head, the list `k` of version 9, and its element `v`.
    const PARCEL: &[u8] =
        b"\x05\0\0\0\x01\x07\0\0\0\x07\0\0\0\x04\x01k\0\x09\0\x01\x08\0\0\0\x05\x01k\0\0\0\x01v";
    fn returned(bytes: &[u8]) -> Keyspace {
        let mut lender = Keyspace::new([7; 16]);
        lender.set_ceiling(Some(0));
        lender.lend(ID, SINCE, wants(), kvorum_kv::run_trial);
        lender.take_back(ID, SINCE, &chunk(bytes), kvorum_kv::run_trial);
        lender
    }
    let mut lender = returned(PARCEL);
    lender.lend(ID, SINCE, wants(), kvorum_kv::run_trial);
    assert_eq!(
        lender.pack_lent(&lender.loans().locks()[&ID], |_| Vec::new()),
        PARCEL
    );
    drive(9, &[PARCEL.to_vec()], |bytes| drop(returned(bytes)));
}
