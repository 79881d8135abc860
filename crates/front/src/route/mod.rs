//! Requests that the front end brings to their shards itself, as pieces.
//!
//! All requests of one-Redis clients go this way. Of a cluster client only those do whose answer is not
//! simply passed on: WATCH, waits and sweeps. Its pieces stay in this process, and it gets their redirects.
//!
//! A piece keeps a copy of its words, since it may have to be sent again. The reads of a client that has
//! said READONLY go to the ports for replicas, in turn.
//!
//! A request over several slots goes to the shard of its first key, which borrows the other keys.
//!
//! Mostly a pipeline says when a request may go ([`crate::pipeline`]). Where only each key keeps its order, a
//! request over slots waits until its client has nothing else in flight, and so does a script that may use
//! undeclared keys. MGET, MSET, DEL and their like then wait only for requests of their own slots.

pub(crate) mod answers;
pub(crate) mod gather;
pub(crate) mod in_order;
pub(crate) mod pieces;
pub(crate) mod posts;
mod sending;
pub(crate) mod survey;
pub(crate) mod sweeps;
pub(crate) mod waits;

use kvorum_base::slot::slot_of;
use kvorum_base::{Bug, Slot, SlotSet};
use kvorum_kv::{Operation, keys_of, names_all_keys, slot_of_keys};

use crate::client::Asked;
use crate::held::{Cause, Ran};
use crate::limits::REQUEST_BYTES_MAX;
use crate::requests::Call;
use crate::{Door, Front};
use gather::{Goal, merge_of};
use pieces::{Class, Owner, Piece};

const FULL: &[u8] = b"TRYAGAIN too many requests wait here; nothing was done";
const OF_NODES: &str =
    "ERR slots and views are an affair of the nodes: ask at a node's --listen port";

impl Front {
    /// Sends a one-Redis client's command to the owners of its keys.
    pub(crate) fn route(&mut self, call: &Call<'_>) -> Ran {
        let (asked, spec, args) = (call.asked, call.spec, call.args);
        let names_slots = || {
            kvorum_kv::swept_slots(spec, args).is_some()
                || kvorum_kv::is_of_manager(spec)
                || kvorum_kv::named_view(spec, args).is_some()
        };
        let is_full =
            self.pieces.bytes() + self.pipelines.bytes() + args.payload_bytes() > REQUEST_BYTES_MAX;
        if !is_full {
            if let Some(role) = self.role_in_pipeline(call) {
                return self.join_pipeline(call, Some(role));
            }
            self.after_pipeline(asked)?;
        }
        match slot_of_keys(keys_of(spec, args)) {
            Ok(None) if sweeps::is_sweep(spec) => return self.sweep(call, SlotSet::all()),
            // A node of the first release does not check all of a transaction.
            Ok(None) if let Err(refusal) = Operation::parse(spec, args) => {
                self.reply_error(asked, refusal.text());
            }
            Ok(None) if names_slots() => self.reply_error(asked, OF_NODES),
            _ if is_full => self.reply_error(asked, FULL),
            // A command without keys goes to the first slot.
            Ok(slot) if names_all_keys(spec, args) => {
                self.after_spanning(asked, slot)?;
                self.send(call, slot.unwrap_or_default(), Owner::Client);
            }
            _ => return self.route_over_slots(call),
        }
        Ok(())
    }

    /// Sends a request that may use keys of several slots to the shard of its first key, which borrows the
    /// others. A read that can be split needs no loan.
    fn route_over_slots(&mut self, call: &Call<'_>) -> Ran {
        let Call {
            asked, spec, args, ..
        } = *call;
        if merge_of(spec).is_none() {
            self.after_earlier(asked)?;
            let slot = self.go_alone(call)?;
            self.send(call, slot, Owner::Client);
            return Ok(());
        }
        // It stands in no queue of most of its slots, so it takes them for itself.
        let slots = || keys_of(spec, args).map(slot_of);
        self.after_spanning(asked, slots())?;
        if slots().any(|slot| self.pieces.has_queue(asked.conn, slot)) {
            self.after_earlier(asked)?;
        }
        self.clients[asked.conn]
            .spanned
            .extend(slots().map(|slot| (slot, asked.seq)));
        self.send_in_turn(call);
        Ok(())
    }

    /// Sends a request on keys that need not wait for any other of its client.
    pub(crate) fn send_in_turn(&mut self, call: &Call<'_>) {
        let (spec, args) = (call.spec, call.args);
        let slot = keys_of(spec, args).first_slot();
        if merge_of(spec).is_none() || slot_of_keys(keys_of(spec, args)).is_ok() {
            self.send(call, slot, Owner::Client);
        } else if spec.is_read() {
            self.gather(call, Goal::Moment { tries: 1 });
        } else if let Err(refusal) = kvorum_kv::resolve(spec, args, &mut Vec::new()) {
            self.reply_error(call.asked, refusal.text());
        } else {
            self.send(call, slot, Owner::Whole);
        }
    }

    /// Lets a request go on only when no earlier one of its client has taken one of these slots.
    #[inline]
    fn after_spanning(&self, asked: Asked, slots: impl IntoIterator<Item = Slot>) -> Ran {
        let spanned = &self.clients[asked.conn].spanned;
        match !spanned.is_empty() && slots.into_iter().any(|slot| spanned.contains_key(&slot)) {
            true => Err(Cause::Earlier),
            false => Ok(()),
        }
    }

    /// Keeps a client's later requests back until this one is answered, and gives the slot of its first key.
    /// It waits for the earlier ones, unless the queue of that slot keeps it behind all that it concerns.
    pub(crate) fn go_alone(&mut self, call: &Call<'_>) -> Result<Slot, Cause> {
        let keys = || keys_of(call.spec, call.args);
        if call.door != Door::Redis || !matches!(slot_of_keys(keys()), Ok(Some(_))) {
            self.after_earlier(call.asked)?;
        }
        self.after_pipeline(call.asked)?;
        self.after_spanning(call.asked, keys().map(slot_of))?;
        self.clients[call.asked.conn].awaits = Some(call.asked.seq);
        Ok(keys().first_slot())
    }

    /// Puts a piece at the end of the queue of its client and slot.
    pub(crate) fn send(&mut self, call: &Call<'_>, slot: Slot, owner: Owner) {
        let is_by_range = self.config.planted_in_nodes.has(Bug::QueuedByRange);
        let range = is_by_range.then(|| self.ranges.range_of(call.spec, call.args));
        self.send_piece(Piece::new(
            call,
            call.args.into(),
            range.flatten().unwrap_or(slot),
            owner,
        ));
    }

    pub(crate) fn send_piece(&mut self, mut piece: Piece) {
        let Piece { asked, owner, .. } = piece;
        self.nodes.are_needed |= piece.door == Door::Redis;
        if let Some(client) = self.clients.get_mut(asked.conn) {
            client.request_bytes += piece.args.memory_bytes();
            // The others are read here, in version 2.
            if !matches!(owner, Owner::Sweep | Owner::InOrder | Owner::Survey(_)) {
                piece.version = client.connection.version(asked.seq);
            }
            let is_passed_on = matches!(owner, Owner::Client | Owner::Part(_) | Owner::Reads(_));
            piece.at_replica = client.is_readonly && piece.class == Class::Read && is_passed_on;
        }
        self.pieces.push(piece);
    }
}
