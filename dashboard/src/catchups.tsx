// The progress of the replicas that catch up or are rebuilt.
import type { CatchUp, Overview } from "./api";
import { bytes, duration } from "./format";

export function CatchUps({ overview }: { overview: Overview }) {
  const groups = [{ ...overview.manager, name: "Shard manager" }, ...overview.shards];
  const rows = groups.flatMap(({ name, replicas }) =>
    replicas.flatMap(({ node, catch_up }) => (catch_up ? [{ title: `${name} on node ${node}`, ...catch_up }] : [])),
  );
  if (rows.length === 0) {
    return null;
  }
  return (
    <section aria-labelledby="catch-ups-title">
      <h2 id="catch-ups-title">Replicas that catch up</h2>
      <ul className="rows">
        {rows.map((row) => (
          <li key={row.title}>
            <p>{row.title}</p>
            <progress aria-label={row.title} value={row.done_bytes} max={row.done_bytes + row.left_bytes || 1} />
            <p className="quiet">{progressOf(row)}</p>
          </li>
        ))}
      </ul>
    </section>
  );
}

function progressOf({ done_bytes, left_bytes, bytes_per_second, left_ms, slows_writers }: CatchUp): string {
  const left = left_ms === null ? "not gaining" : `${duration(left_ms)} left`;
  const slowed = slows_writers ? "; writers are slowed for it" : "";
  return `${bytes(done_bytes)} of ${bytes(done_bytes + left_bytes)}, ${bytes(bytes_per_second)}/s, ${left}${slowed}`;
}
