// What there is to say about a cluster, in sentences. The node decides what is a fault.
import type { Group, Overview, Replica, Shard } from "./api";
import { duration, list, moment, some } from "./format";

/** A replica that its primary has not heard for so long has missed heartbeats. */
const SILENT_MS = 1000;

/** The cluster in one sentence. If the node is `lost`, the overview is the last that it sent. */
export function headline(overview: Overview, lost = false): string {
  if (lost) {
    return `No news of the cluster since ${moment(overview.at_ms)}`;
  }
  const [worst] = overview.faults;
  if (worst?.kind === "node_down") {
    const down = worst.nodes;
    return `${down.length === 1 ? "Node" : "Nodes"} ${list(down)} down, all keys are served`;
  }
  if (worst) {
    return summary(overview);
  }
  if (overview.moves.length > 0) {
    const slots = overview.moves.reduce((sum, move) => sum + move.slots, 0);
    return `${some(slots, "slot")} on the move, all keys are served`;
  }
  if (overview.orders.length > 0) {
    return "Replicas are being changed, all keys are served";
  }
  return overview.settled ? "Everything is where it should be" : "Some slots or replicas are not in place yet";
}

/** The worst fault in a few words, for the head of every page. */
export function summary({ faults: [worst] }: Overview): string {
  return worst ? worst.summary.charAt(0).toUpperCase() + worst.summary.slice(1).toLowerCase() : "All is well";
}

/** Whether a replica hears its primary, as far as is known. */
export function isHeard(replica: Replica): boolean {
  return replica.answers && (replica.silent_ms ?? Infinity) < SILENT_MS;
}

/** Whether a group's keys and bytes are known. They are 0 while none of its replicas answers. */
export function isMeasured({ replicas }: Pick<Group, "replicas">): boolean {
  return replicas.some((replica) => replica.answers);
}

/** Whether a shard is new, and has yet to elect its first primary. That is no fault. */
export function isStarting({ primary, slots, state, replicas }: Shard): boolean {
  return primary === null && slots === 0 && state !== "leaving" && replicas.every((replica) => replica.answers);
}

/** How a replica does, in a word or two. */
export function standing(replica: Replica, { primary }: Pick<Group, "primary">): string {
  if (!replica.answers) {
    return "down";
  }
  if (replica.role === "primary") {
    return "primary";
  }
  if (replica.role === "joining") {
    return "joining";
  }
  if (replica.behind === null || replica.silent_ms === null) {
    // A primary that does not answer this node leads all the same, but says nothing of those that follow it.
    return primary === null ? "no primary" : "replica";
  }
  if (replica.silent_ms >= SILENT_MS) {
    return "silent";
  }
  if (replica.catch_up) {
    return replica.catch_up.needs_snapshot ? "rebuilding" : "catching up";
  }
  // What was sent a moment ago is always on its way.
  return replica.behind < 100 ? "in step" : `${some(replica.behind, "entry", "entries")} behind`;
}

/** The lag of a standby, or the age of a source's journal. */
export function journalLine({ journal, standby, closed }: Pick<Overview, "journal" | "standby" | "closed">): string {
  const age = (ms: number) => (ms < 10_000 ? `${(ms / 1000).toFixed(1)} s` : duration(ms));
  if (standby) {
    const lag = standby.lag_ms === null ? "no whole copy yet" : `${age(standby.lag_ms)} behind`;
    return `Standby${standby.from && ` of ${standby.from}`}: ${lag}. Clients are refused.`;
  }
  if (closed) {
    return "Closed to clients for a switch.";
  }
  if (!journal) {
    return "";
  }
  return journal.age_ms === null ? "Journal: no mark yet." : `Journal: last mark ${age(journal.age_ms)} ago.`;
}
