// The chart of `kvorum bench scale`: what clusters of different sizes did on one machine.
import { useId, useState } from "react";
import { CartesianGrid, Legend, Line, LineChart, ResponsiveContainer, Tooltip, XAxis, YAxis } from "recharts";
import type { Benchmark, Figures } from "./api";
import { brief, count, mean, some } from "./format";
import { usePolled } from "./live";
import { LoadCharts, LoadTables } from "./loads";
import { shellWord } from "./text";
import { Tip } from "./tip";

const EVERY_MS = 3000;

/** The user's runs, or else the published one. `dir` is where the node looks for runs. */
export function BenchmarksPage({ dir }: { dir: string | undefined }) {
  const { answer, error } = usePolled<Benchmark[]>("/api/v1/benchmarks", EVERY_MS);
  if (!answer) {
    return <p className="quiet">{error ?? "Asking the node."}</p>;
  }
  return (
    <>
      {answer.length === 0 ? <Published /> : <Results results={answer} />}
      {dir !== undefined && (
        <section className="empty">
          <h2>Measure your machine</h2>
          <p>Run this on the node's machine. It starts clusters of its own, and this page then shows the result:</p>
          <pre>kvorum bench scale --nodes 1,3,5,10 --out {shellWord(dir)}</pre>
        </section>
      )}
    </>
  );
}

function Published() {
  const { answer, error } = usePolled<Benchmark>("/published.json", EVERY_MS);
  return answer ? <Results results={[answer]} isPublished /> : <p className="quiet">{error ?? "Asking the node."}</p>;
}

const day = new Intl.DateTimeFormat("en-GB", { dateStyle: "medium", timeStyle: "short" });

function dateOf(result: Benchmark): string {
  return day.format(result.measured_at * 1000);
}

interface Other {
  name: string;
  points: Figures[];
}

function comparesLoads(result: Benchmark): boolean {
  return result.points.some((point) => point.loads !== undefined);
}

/** What a run by number of nodes can be compared with: its reference, and all other such runs. */
export function othersOf(results: Benchmark[], shown: Benchmark): Other[] {
  if (comparesLoads(shown)) {
    return [];
  }
  const runs = results.filter((result) => result !== shown && !comparesLoads(result));
  const others = runs.map((result) => ({ name: `run of ${dateOf(result)}`, points: result.points }));
  return shown.reference ? [shown.reference, ...others] : others;
}

export function Results({ results, isPublished = false }: { results: Benchmark[]; isPublished?: boolean }) {
  const [at, setAt] = useState(0);
  const [against, setAgainst] = useState("");
  const shown = results[at] ?? results[0];
  if (!shown) {
    return null;
  }
  const others = othersOf(results, shown);
  const other = others.find((other) => other.name === against);
  const isByLoad = comparesLoads(shown);
  return (
    <>
      <section className="lead">
        <h1>{shown.title}</h1>
        <p className="quiet">
          {dateOf(shown)}, {isByLoad ? "requests per second by nodes:shards" : "operations per second by number of nodes"}
        </p>
        {isPublished && (
          <p>
            <strong>Published figures of kvorum {shown.kvorum}, not measured on this machine.</strong>
          </p>
        )}
      </section>
      <section aria-label="Chart">
        {isByLoad ? (
          <LoadCharts points={shown.points} />
        ) : (
          <Chart rows={rowsOf(shown.points, other?.points ?? [])} other={other?.name} />
        )}
        <p className="caption">{shown.caption}</p>
        {shown.notes.map((note) => (
          <p key={note} className="quiet">
            {note}
          </p>
        ))}
        <div className="choices">
          {results.length > 1 && (
            <Choice label="Run" value={String(at)} onChange={(value) => setAt(Number(value))}>
              {results.map((result, place) => (
                <option key={result.measured_at} value={place}>
                  {dateOf(result)}
                </option>
              ))}
            </Choice>
          )}
          {others.length > 0 && (
            <Choice label="Compare with" value={against} onChange={setAgainst}>
              <option value="">nothing</option>
              {others.map(({ name }) => (
                <option key={name}>{name}</option>
              ))}
            </Choice>
          )}
        </div>
      </section>
      {isByLoad ? <LoadTables points={shown.points} /> : <Table shown={shown} />}
    </>
  );
}

interface ChoiceProps {
  label: string;
  value: string;
  onChange: (value: string) => void;
  children: React.ReactNode;
}

function Choice({ label, value, onChange, children }: ChoiceProps) {
  const field = useId();
  return (
    <p>
      <label htmlFor={field}>{label}</label>
      <select id={field} value={value} onChange={(event) => onChange(event.target.value)}>
        {children}
      </select>
    </p>
  );
}

interface Row {
  nodes: number;
  shown: Figures | undefined;
  other: Figures | undefined;
}

/** The figures for a number of nodes: the mean, if it was measured several times. */
function meanAt(points: Figures[], nodes: number): Figures | undefined {
  const runs = points.filter((point) => point.nodes === nodes);
  if (runs.length === 0) {
    return undefined;
  }
  return {
    nodes,
    reads_per_second: mean(runs.map((run) => run.reads_per_second)),
    writes_per_second: mean(runs.map((run) => run.writes_per_second)),
    replicated_per_second: mean(runs.map((run) => run.replicated_per_second)),
  };
}

/** Both runs side by side, for each size that one of them has. */
export function rowsOf(shown: Figures[], other: Figures[]): Row[] {
  const sizes = new Set([...shown, ...other].map((point) => point.nodes));
  return [...sizes]
    .sort((a, b) => a - b)
    .map((nodes) => ({ nodes, shown: meanAt(shown, nodes), other: meanAt(other, nodes) }));
}

const LINES = [
  { name: "Reads", field: "reads_per_second", colour: "var(--reads)" },
  { name: "Writes", field: "writes_per_second", colour: "var(--writes)" },
  { name: "Replication", field: "replicated_per_second", colour: "var(--replication)" },
] as const;

function Chart({ rows, other }: { rows: Row[]; other: string | undefined }) {
  return (
    <div className="chart">
      <ResponsiveContainer width="100%" height={380}>
        <LineChart data={rows} margin={{ top: 8, right: 16, bottom: 4, left: 0 }}>
          <CartesianGrid />
          <XAxis dataKey="nodes" padding={{ left: 24, right: 24 }} tickFormatter={(nodes: number) => some(nodes, "node")} />
          <YAxis width={56} tickFormatter={brief} tickLine={false} axisLine={false} />
          <Tooltip
            isAnimationActive={false}
            content={({ active, payload, label }) => (
              <Tip
                active={active}
                payload={payload}
                label={label}
                title={(nodes) => some(nodes, "node")}
                write={count}
              />
            )}
          />
          <Legend itemSorter={null} />
          {LINES.map(({ name, field, colour }) => (
            <Line
              key={name}
              dataKey={`shown.${field}`}
              name={name}
              stroke={colour}
              strokeWidth={2.5}
              dot={{ r: 4, fill: colour }}
              isAnimationActive={false}
              connectNulls
            />
          ))}
          {other !== undefined &&
            LINES.map(({ name, field, colour }) => (
              <Line
                key={`${name} ${other}`}
                dataKey={`other.${field}`}
                name={`${name}, ${other}`}
                stroke={colour}
                strokeWidth={1.5}
                strokeDasharray="5 5"
                dot={false}
                legendType="none"
                isAnimationActive={false}
                connectNulls
              />
            ))}
        </LineChart>
      </ResponsiveContainer>
    </div>
  );
}

function Table({ shown }: { shown: Benchmark }) {
  return (
    <section aria-labelledby="numbers-title">
      <h2 id="numbers-title">In numbers</h2>
      <table>
        <thead>
          <tr>
            <th scope="col">Cluster</th>
            {LINES.map(({ name }) => (
              <th key={name} scope="col" className="number">
                {name}/s
              </th>
            ))}
            <th scope="col" className="number wide">
              Copies
            </th>
          </tr>
        </thead>
        <tbody>
          {rowsOf(shown.points, []).map(({ nodes, shown: figures }) => {
            const runs = shown.points.filter((point) => point.nodes === nodes);
            return (
              <tr key={nodes}>
                <th scope="row">
                  {some(nodes, "node")}
                  {runs.length > 1 && <span className="moves">mean of {runs.length} runs</span>}
                </th>
                {LINES.map(({ name, field }) => (
                  <td key={name} className="number">
                    {count(figures?.[field] ?? 0)}
                  </td>
                ))}
                <td className="number wide">{runs[0]?.replicas}</td>
              </tr>
            );
          })}
        </tbody>
      </table>
    </section>
  );
}
