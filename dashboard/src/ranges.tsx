// The ranges of ordered databases: which keys each has, where it is, and how large and busy.
import type { Overview } from "./api";
import { bytes, count, list, some } from "./format";
import { LogIn } from "./login";
import { nameOf } from "./moves";
import { slotOf } from "./slot";
import { hexOf } from "./text";

/** A shard's card names so many ranges at most. */
const LABELS_MAX = 4;

/** The ranges of a shard in a few words; empty if it has none. */
export function rangesOf(overview: Overview, shard: number): string {
  const own = (overview.ranges ?? []).filter((range) => range.shard === shard);
  const labels = own.map((range) => (range.database === 0 ? range.label : `${range.label} (db ${range.database})`));
  const more = labels.length > LABELS_MAX ? ` and ${labels.length - LABELS_MAX} more` : "";
  return labels.slice(0, LABELS_MAX).join(", ") + more;
}

/** How a key finds its shard. Database 0 decides the title, since most clients use no other. */
export function placementOf({ ranges = [] }: Overview): { title: string; lines: string[] } {
  const ordered = [...new Set(ranges.map((range) => range.database))];
  const byRange = ordered.length > 0 ? [`db ${list(ordered)}: keys in order, ${some(ranges.length, "range")}`] : [];
  return ordered.includes(0)
    ? { title: "Range map", lines: byRange }
    : { title: "Hash function", lines: ["CRC16(key) mod 16384", ...byRange] };
}

/** The slot of a key: that of its range, or else of its hash. `null` if the node withholds the ranges' bounds. */
export function slotIn({ ranges = [] }: Overview, database: number, key: Uint8Array): number | null {
  const own = ranges.filter((range) => range.database === database);
  const hex = hexOf(key);
  return own.length === 0 ? slotOf(key) : (own.findLast((range) => range.from_hex <= hex)?.slot ?? null);
}

export function Ranges({ overview }: { overview: Overview }) {
  if (!overview.ranges) {
    return null;
  }
  return (
    <section aria-labelledby="ranges-title">
      <h2 id="ranges-title">Ranges</h2>
      {overview.ranges.some((range) => range.redacted) && (
        <>
          <p className="quiet">
            The bounds of ranges are parts of keys. Log in to see them, as a user who may read all keys.
          </p>
          <LogIn />
        </>
      )}
      <table>
        <thead>
          <tr>
            <th scope="col">Range</th>
            <th scope="col">Shard</th>
            <th scope="col" className="number">
              Keys
            </th>
            <th scope="col" className="number">
              Size
            </th>
            <th scope="col" className="number wide">
              Requests a second
            </th>
          </tr>
        </thead>
        <tbody>
          {overview.ranges.map((range) => (
            <tr key={`${range.database} ${range.slot} ${range.from_hex}`}>
              <th scope="row" title={`"${range.from}" to before ${range.to ? `"${range.to}"` : "the end"}`}>
                {range.label}
                {range.database !== 0 && ` (db ${range.database})`}
                {range.walks && <span className="moves">being split or joined</span>}
              </th>
              <td>{nameOf(overview, range.shard)}</td>
              <td className="number">{count(range.keys)}</td>
              <td className="number">{bytes(range.bytes)}</td>
              <td className="number wide">{count(range.requests_per_second)}</td>
            </tr>
          ))}
        </tbody>
      </table>
    </section>
  );
}
