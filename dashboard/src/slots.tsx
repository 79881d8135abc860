// All 16384 slots: who has them, which are on the move, and where a key is.
import { useId, useState, type ReactNode } from "react";
import type { Bundle, Move, Overview, Slots } from "./api";
import { bytes, count, duration, list, some } from "./format";
import { movesOf, nameOf } from "./moves";
import { Ranges, slotIn } from "./ranges";
import { SLOTS } from "./slot";
import { bytesOf, isAbridged } from "./text";
import { isMeasured, isStarting } from "./words";

/** The map has so many slots in a row. */
export const ROW = 1024;
/** Colours for shards; the next ones begin again. */
const COLOURS = 10;

export function SlotsPage({ overview }: { overview: Overview }) {
  const [key, setKey] = useState("");
  const canFind = !overview.ranges?.some((range) => range.database === 0 && range.redacted);
  const wanted = key === "" || isAbridged(key) ? null : slotIn(overview, 0, bytesOf(key));
  return (
    <>
      <section className="lead">
        <h1>{some(SLOTS, "slot")}</h1>
        <p className="quiet">
          {overview.ranges
            ? "The keys of a range share one slot; any other key has the slot of its hash."
            : "A key is in the same slot for ever."}{" "}
          A slot is in one shard, and can move to another while it is used.
        </p>
      </section>
      <section aria-labelledby="map-title">
        <h2 id="map-title" className="unseen">
          Who has which slots
        </h2>
        <SlotMap slots={overview.slots} wanted={wanted} />
        {canFind && <Finder overview={overview} value={key} slot={wanted} onChange={setKey} />}
      </section>
      <Shards overview={overview} />
      <Ranges overview={overview} />
      <Moves overview={overview} />
      <Bundles overview={overview} />
    </>
  );
}

function colourOf(shard: number | null): string {
  return shard === null ? "nobody" : `shard-${(shard - 1) % COLOURS}`;
}

interface Piece {
  x: number;
  y: number;
  width: number;
  run: Slots;
}

/** Runs, cut where a row of the map ends. */
export function pieces(slots: Slots[]): Piece[] {
  return slots.flatMap((run) => {
    const cut: Piece[] = [];
    for (let first = run.first; first <= run.last; ) {
      const row = Math.floor(first / ROW);
      const last = Math.min(run.last, (row + 1) * ROW - 1);
      cut.push({ x: first % ROW, y: row, width: last - first + 1, run });
      first = last + 1;
    }
    return cut;
  });
}

export function ownerOf(slots: Slots[], slot: number | null): number | null {
  return slots.find(({ first, last }) => slot !== null && first <= slot && slot <= last)?.shard ?? null;
}

/** All slots in rows. A child's `x` counts slots, and its `y` rows. */
export function MapFrame({ children }: { children: ReactNode }) {
  const rows = Array.from({ length: SLOTS / ROW }, (_, row) => row);
  return (
    <div className="slots">
      <ol aria-hidden="true">
        {rows.map((row) => (
          <li key={row}>{row * ROW}</li>
        ))}
      </ol>
      <svg viewBox={`0 0 ${ROW} ${SLOTS / ROW}`} preserveAspectRatio="none" aria-hidden="true">
        {children}
      </svg>
    </div>
  );
}

function SlotMap({ slots, wanted }: { slots: Slots[]; wanted: number | null }) {
  return (
    <MapFrame>
      {pieces(slots).map(({ x, y, width, run }) => (
        <g key={`${x} ${y}`}>
          <rect className={colourOf(run.shard)} x={x} y={y + 0.08} width={width} height="0.84" />
          {run.moving_to !== null && (
            <rect className={colourOf(run.moving_to)} x={x} y={y + 0.5} width={width} height="0.42" />
          )}
        </g>
      ))}
      {wanted !== null && (
        <rect className="found" x={(wanted % ROW) - 2} y={Math.floor(wanted / ROW)} width="5" height="1" />
      )}
    </MapFrame>
  );
}

interface FinderProps {
  overview: Overview;
  value: string;
  /** That of the key, if there is one. */
  slot: number | null;
  onChange: (key: string) => void;
}

function Finder({ overview, value, slot, onChange }: FinderProps) {
  const field = useId();
  return (
    <p className="finder">
      <label htmlFor={field}>Where is the key</label>
      <input
        id={field}
        value={value}
        placeholder="user:1000"
        autoComplete="off"
        spellCheck="false"
        onChange={(event) => onChange(event.target.value)}
      />
      <output htmlFor={field}>
        {slot !== null && locationOf(overview, slot)}
        {isAbridged(value) && "This name is cut short. The key's own page shows where it is."}
      </output>
    </p>
  );
}

/** A slot with its shard and that shard's nodes, in words. */
export function locationOf(overview: Overview, slot: number): string {
  const owner = ownerOf(overview.slots, slot);
  const shard = overview.shards.find((shard) => shard.shard === owner);
  if (!shard) {
    return `slot ${slot}, in no shard`;
  }
  const primary = shard.primary === null ? "no primary" : `primary on node ${shard.primary}`;
  const others = shard.replicas.map(({ node }) => node).filter((node) => node !== shard.primary);
  const replicas = `${others.length === 1 ? "replica on node" : "replicas on nodes"} ${list(others.sort((a, b) => a - b))}`;
  return `slot ${slot}, ${shard.name}, ${primary}${others.length > 0 ? `, ${replicas}` : ""}`;
}

function Shards({ overview }: { overview: Overview }) {
  return (
    <section aria-labelledby="shards-title">
      <h2 id="shards-title">Shards</h2>
      <table>
        <thead>
          <tr>
            <th scope="col">Shard</th>
            <th scope="col" className="number">
              Slots
            </th>
            <th scope="col" className="number">
              Keys
            </th>
            <th scope="col" className="number">
              Size
            </th>
            <th scope="col" className="number wide">
              Should have
            </th>
          </tr>
        </thead>
        <tbody>
          {overview.shards.map((shard) => (
            <tr key={shard.shard}>
              <th scope="row">
                <svg className="swatch" viewBox="0 0 1 1" aria-hidden="true">
                  <rect className={colourOf(shard.shard)} width="1" height="1" />
                </svg>
                {shard.name}
                <span className="moves">
                  {shard.primary === null && !isStarting(shard) ? "no primary" : movesOf(overview, shard.shard)}
                </span>
              </th>
              <td className="number">{count(shard.slots)}</td>
              <td className="number">{isMeasured(shard) ? count(shard.keys) : "unknown"}</td>
              <td className="number">{isMeasured(shard) ? bytes(shard.bytes) : "unknown"}</td>
              <td className="number wide">{some(shard.slots_wanted, "slot")}</td>
            </tr>
          ))}
        </tbody>
      </table>
    </section>
  );
}

function Moves({ overview }: { overview: Overview }) {
  return (
    <section aria-labelledby="moves-title">
      <h2 id="moves-title">Moves</h2>
      {overview.moves.length === 0 && <p className="quiet">No slots are on the move.</p>}
      <ul className="rows">
        {overview.moves.map((move) => (
          <li key={move.id}>
            <p>
              {some(move.slots, "slot")} from {nameOf(overview, move.from)} to {nameOf(overview, move.to)}
            </p>
            <progress
              aria-label={`Move ${move.id}`}
              value={Math.min(move.sent_bytes, move.bytes)}
              max={Math.max(move.bytes, 1)}
            />
            <p className="quiet">{progressOf(move)}</p>
          </li>
        ))}
      </ul>
    </section>
  );
}

function Bundles({ overview }: { overview: Overview }) {
  const { on, bundles } = overview.together;
  return (
    <section aria-labelledby="bundles-title">
      <h2 id="bundles-title">Brought together</h2>
      <p className="quiet">
        {on === null && "Once all nodes are upgraded, slots that are used together move to one shard."}
        {on === true && `Slots that are used together move to one shard.${bundles.length === 0 ? " None have yet." : ""}`}
        {on === false && "An operator has switched this off: no more slots are brought together."}
      </p>
      <ul className="rows">
        {bundles.map((bundle) => (
          <li key={bundle.slots[0]}>
            <p>Slots {list(bundle.slots)}</p>
            <p className="quiet">{reasonOf(bundle)}</p>
            <p className="quiet">{`${bundle.arrived ? "on" : "on their way to"} ${nameOf(overview, bundle.shard)}`}</p>
          </li>
        ))}
      </ul>
    </section>
  );
}

function reasonOf({ per_second }: Bundle): string {
  return per_second === null
    ? "requests used them together with values too large to lend"
    : `${some(per_second, "request")} a second used them together`;
}

function progressOf(move: Move): string {
  if (move.cancelled) {
    return "asked to end without moving";
  }
  switch (move.phase) {
    case "sending": {
      const left = move.left_s === null || move.left_s === 0 ? "" : `, ${duration(move.left_s * 1000)} left`;
      return `${bytes(move.sent_bytes)} of ${bytes(move.bytes)}, ${bytes(move.bytes_per_second)}/s${left}`;
    }
    case "sealed":
      return "changing hands";
    default:
      return "waiting for its turn";
  }
}
