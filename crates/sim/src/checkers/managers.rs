//! Checks the shard manager's Raft group: all replicas compute the same state from the same entries, an admin
//! request (*order*) that its client (*issuer*) retries runs once, and every reply stays true.
//!
//! The checker applies the committed entries to a state of its own, one by one. So it knows the effect of
//! each entry, and the state that every replica must hold, whether it got there by entries, a snapshot or a
//! restart.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kvorum_base::{Index, ReplicaId, Term};
use kvorum_manager::{IssuerId, Mode, Plan, Refusal, Reply, Request, State};

/// Identifies an admin request to the shard manager: the client's session id and a sequence number.
pub type OrderName = (IssuerId, u64);

/// A committed request to the shard manager (the cluster's controller), with its reply and its effect.
#[derive(Clone, Debug)]
pub struct Decided {
    /// The term in which the request was proposed, which identifies the leader.
    pub term: Term,
    pub request: Request,
    pub reply: Reply,
    pub before: Arc<State>,
    pub after: Arc<State>,
    /// True if the request was a retry of one that had already been executed.
    pub is_repeated: bool,
}

/// Checks the replicas of the shard manager (the cluster's controller) against a reference state.
#[derive(Debug)]
pub struct Managers {
    /// The reference state: the result of applying all committed entries.
    state: Arc<State>,
    /// The hash of the reference state after each request, by log index.
    hashes: BTreeMap<Index, u64>,
    /// The applied index at which each replica was last checked.
    examined: BTreeMap<ReplicaId, Index>,
    /// For each machine, the applied index of its node's copy of the manager's state at the last check.
    known: BTreeMap<usize, Index>,
    /// The first reply to each admin request.
    replies: BTreeMap<OrderName, Reply>,
    /// The admin requests whose clients were told that they were not executed and never will be.
    refused: BTreeSet<OrderName>,
}

impl Managers {
    /// Creates the checker for a cluster whose initial layout is `plan`.
    ///
    /// # Panics
    /// If the plan is invalid.
    #[must_use]
    pub fn new(plan: &Plan) -> Self {
        let state = State::initial(plan).expect("a sound plan");
        Self {
            hashes: BTreeMap::from([(state.applied(), state.hash())]),
            state: Arc::new(state),
            examined: BTreeMap::new(),
            known: BTreeMap::new(),
            replies: BTreeMap::new(),
            refused: BTreeSet::new(),
        }
    }

    /// Forgets the last observed state of a restarted node, and of its shard manager replica if it has one.
    pub fn restarted(&mut self, machine: usize, replica: Option<ReplicaId>) {
        self.known.remove(&machine);
        if let Some(replica) = replica {
            self.examined.remove(&replica);
        }
    }

    /// Applies the next committed request to the reference state, and returns its effect.
    ///
    /// # Errors
    /// If the request was reported as never executed, takes effect twice, or separates slots that must stay
    /// in one shard.
    pub fn committed(
        &mut self,
        index: Index,
        term: Term,
        request: Request,
    ) -> Result<Decided, String> {
        let before = Arc::clone(&self.state);
        let reply = Arc::make_mut(&mut self.state).apply(index, &request);
        self.hashes.insert(index, self.state.hash());
        if self.state.together().mode != Mode::NotBegun
            && self.state.newest().number != before.newest().number
        {
            self.state.check()?;
        }
        let mut decided = Decided {
            term,
            request,
            reply,
            before,
            after: Arc::clone(&self.state),
            is_repeated: false,
        };
        let Some(name) = decided.request.once.filter(|_| is_answer(&decided.reply)) else {
            return Ok(decided);
        };
        let told = format!("order {} of issuer {}", name.1, name.0);
        if self.refused.contains(&name) {
            return Err(format!(
                "{told} was said never to be carried out, and is at {index}"
            ));
        }
        match self.replies.get(&name) {
            None => {
                self.replies.insert(name, decided.reply.clone());
            }
            Some(first) if *first == decided.reply => decided.is_repeated = true,
            Some(first) => {
                return Err(format!(
                    "{told} is answered {:?} at {index}, and was {first:?} before",
                    decided.reply
                ));
            }
        }
        if decided.is_repeated && differ(&decided.before, &decided.after) {
            return Err(format!(
                "{told} happens again at {index}: {:?}",
                decided.request
            ));
        }
        Ok(decided)
    }

    /// Checks a replica's state against the reference state.
    ///
    /// # Errors
    /// If the state differs from the result of the committed entries up to its applied index.
    pub fn examined(&mut self, replica: ReplicaId, state: Option<&State>) -> Result<(), String> {
        let Some(state) = state else {
            return Err(format!(
                "replica {replica} holds a state without the shard manager's"
            ));
        };
        let applied = state.applied();
        if self.examined.insert(replica, applied) == Some(applied) {
            return Ok(());
        }
        self.is_made_of_entries(state)
            .map_err(|text| format!("replica {replica}: {text}"))
    }

    /// Checks a node's copy of the shard manager's state, wherever the node got it from.
    ///
    /// # Errors
    /// If the copy differs from the reference state at its index, or is older than the node's last copy.
    pub fn known_at(
        &mut self,
        machine: usize,
        state: &Arc<State>,
        own: Option<&Arc<State>>,
    ) -> Result<(), String> {
        let applied = state.applied();
        let before = self.known.insert(machine, applied).unwrap_or_default();
        let node = machine + 1;
        match applied.cmp(&before) {
            Ordering::Equal => Ok(()),
            // `state` is from the node's own shard manager replica, which `Self::examined` has checked.
            Ordering::Greater if own.is_some_and(|own| Arc::ptr_eq(own, state)) => Ok(()),
            Ordering::Less => Err(format!("node {node} knew {before}, and now only {applied}")),
            Ordering::Greater => self
                .is_made_of_entries(state)
                .map_err(|text| format!("node {node}: {text}")),
        }
    }

    fn is_made_of_entries(&self, state: &State) -> Result<(), String> {
        let applied = state.applied();
        let (hash, expected) = (state.hash(), self.hashes.get(&applied).copied());
        match expected == Some(hash) {
            true => Ok(()),
            false => Err(format!(
                "at {applied} the shard manager is {hash:016x}, and the entries make {expected:016x?}"
            )),
        }
    }

    /// Checks the reply that a client has received for an admin request.
    ///
    /// # Errors
    /// If the committed log gives a different reply.
    pub fn replied(&self, name: OrderName, reply: &Reply) -> Result<(), String> {
        let known = self.replies.get(&name);
        if is_answer(reply) && known != Some(reply) {
            return Err(format!(
                "issuer {} is told {reply:?} of order {}, and {known:?} became of it",
                name.0, name.1
            ));
        }
        Ok(())
    }

    /// Records that a client was told that its admin request was not executed and never will be.
    ///
    /// # Errors
    /// If the request was executed.
    pub fn not_done(&mut self, name: OrderName) -> Result<(), String> {
        self.refused.insert(name);
        match self.replies.get(&name) {
            Some(reply) => Err(format!(
                "issuer {} is told that order {} is not carried out, and it was: {reply:?}",
                name.0, name.1
            )),
            None => Ok(()),
        }
    }
}

/// Returns whether a reply gives the request's outcome, rather than saying that it is no longer remembered.
fn is_answer(reply: &Reply) -> bool {
    !matches!(
        reply,
        Reply::Refused(Refusal::NoSuchIssuer | Refusal::Outdated)
    )
}

/// Returns whether two states differ in anything that an admin request can change.
fn differ(before: &State, after: &State) -> bool {
    before.epoch() != after.epoch()
        || before.newest().number != after.newest().number
        || before.settings() != after.settings()
        || before.nodes() != after.nodes()
        || before.shards() != after.shards()
        || before.moves() != after.moves()
        || before.orders() != after.orders()
        || before.slots() != after.slots()
        || before.together() != after.together()
}

#[cfg(test)]
mod tests {
    use kvorum_manager::Command;

    use super::*;
    use crate::cluster::options::Options;

    fn managers() -> Managers {
        let mut options = Options::draw(1);
        (options.nodes, options.shards, options.is_seated) = (3, 2, true);
        Managers::new(&options.plan())
    }

    fn rebalance(order: OrderName) -> Request {
        Request {
            once: Some(order),
            command: Command::Rebalance,
        }
    }

    /// Returns a checker, and the id of an admin client session that the entry at index 2 has opened.
    fn opened() -> (Managers, IssuerId) {
        let mut managers = managers();
        let opened = managers.committed(Index(2), Term(1), Command::OpenIssuer.into());
        let Ok(Reply::Issuer(issuer)) = opened.map(|decided| decided.reply) else {
            panic!("an issuer is always opened");
        };
        (managers, issuer)
    }

    #[test]
    fn an_order_is_done_once_and_its_issuer_is_told_what_it_did() {
        let (mut managers, issuer) = opened();
        let order = (issuer, 1);
        let first = managers.committed(Index(3), Term(1), rebalance(order));
        let again = managers.committed(Index(5), Term(2), rebalance(order));
        let repeated = [first, again].map(|decided| decided.map(|decided| decided.is_repeated));
        assert_eq!(repeated, [Ok(false), Ok(true)]);
        let reply = managers.replies[&order].clone();
        assert_eq!(managers.replied(order, &reply), Ok(()));
        assert!(managers.replied(order, &Reply::Done).is_err());
        assert!(managers.not_done(order).is_err());
    }

    #[test]
    fn an_order_that_was_said_never_to_be_done_must_not_come() {
        let (mut managers, issuer) = opened();
        assert_eq!(managers.not_done((issuer, 1)), Ok(()));
        let late = managers.committed(Index(3), Term(1), rebalance((issuer, 1)));
        assert!(late.is_err());
    }

    #[test]
    fn a_state_that_missed_an_entry_is_seen() {
        let (mut managers, _) = opened();
        let behind = managers.state.clone();
        let replica = ReplicaId(7);
        let entry = managers.committed(Index(3), Term(1), Command::OpenIssuer.into());
        let whole = entry.expect("nothing forbids it").after;
        let entry = managers.committed(Index(4), Term(1), Command::OpenIssuer.into());
        assert!(entry.is_ok());
        assert_eq!(managers.examined(replica, Some(&behind)), Ok(()));
        assert_eq!(managers.examined(replica, Some(&whole)), Ok(()));
        let mut missing = State::clone(&behind);
        missing.apply(Index(4), &Command::OpenIssuer.into());
        assert!(managers.examined(replica, Some(&missing)).is_err());
        assert!(managers.examined(replica, None).is_err());
        assert!(managers.known_at(0, &whole, None).is_ok());
        assert!(managers.known_at(0, &behind, None).is_err());
    }
}
