// What the open moves mean for one shard, in words.
import type { Move, Overview } from "./api";
import { list, some } from "./format";

export function nameOf({ shards }: Overview, id: number | null): string {
  return shards.find((shard) => shard.shard === id)?.name ?? (id === null ? "nobody" : `shard ${id}`);
}

/** What a shard sends and receives; empty if no move concerns it. */
export function movesOf(overview: Overview, shard: number): string {
  const say = (verb: string, other: "to" | "from", moves: Move[]) => {
    const slots = moves.reduce((sum, move) => sum + move.slots, 0);
    const names = new Set(moves.map((move) => nameOf(overview, move[other])));
    return moves.length === 0 ? [] : [`${verb} ${some(slots, "slot")} ${other} ${list([...names].sort())}`];
  };
  const sent = overview.moves.filter((move) => move.from === shard);
  const received = overview.moves.filter((move) => move.to === shard);
  return [...say("sends", "to", sent), ...say("receives", "from", received)].join("; ");
}
