// What went through the cluster in the last ten minutes, and how long it took.
import { CartesianGrid, Legend, Line, LineChart, ResponsiveContainer, Tooltip, XAxis, YAxis } from "recharts";
import type { Traffic, TrafficPoint } from "./api";
import { brief, count, latency } from "./format";
import { usePolled } from "./live";
import { Tip } from "./tip";

const EVERY_MS = 2000;
const SHOWN_MS = 600_000;
/** A chart is never of less. */
const LEAST_MS = 120_000;

/** What the page knows. Its past lacks a node that has just begun to answer. */
type Known = Traffic & { lacksNode?: boolean };

export const path = (last: Known | null) => {
  const newest = last?.lacksNode ? undefined : last?.points.at(-1);
  return newest ? `/api/v1/traffic?after_ms=${newest.at_ms}` : "/api/v1/traffic";
};

const size = (point: TrafficPoint) => point.reads + point.writes + point.replicated;

/** Keeps the largest point of each time: what a node has said stays, also when it is dead by now. */
export function join(last: Known | null, answer: Traffic): Known {
  const all = [...(last?.points ?? []), ...answer.points].toSorted((a, b) => a.at_ms - b.at_ms || size(b) - size(a));
  const end = all.at(-1)?.at_ms ?? 0;
  const points = all.filter((point, at) => point.at_ms > end - SHOWN_MS && point.at_ms !== all[at - 1]?.at_ms);
  return { ...answer, points, lacksNode: last !== null && answer.nodes > last.nodes };
}

export function TrafficPage() {
  const { answer, error } = usePolled<Known>(path, EVERY_MS, join);
  const points = answer?.points ?? [];
  const now = error === null ? points.at(-1) : undefined;
  return (
    <>
      <section className="lead">
        <h1>Traffic</h1>
        <p className="quiet">
          {error ?? (now ? "All nodes that answer, in the last ten minutes" : "The first figures take some seconds.")}
        </p>
      </section>
      <dl className="figures">
        <Figure name="Reads" kind="reads" value={now?.reads} />
        <Figure name="Writes" kind="writes" value={now?.writes} />
        <Figure name="Replication" kind="replication" value={now?.replicated} />
      </dl>
      <section aria-labelledby="rates-title">
        <h2 id="rates-title">Per second</h2>
        <Chart points={points} write={brief}>
          <Line {...LINE} dataKey="reads" name="reads" stroke="var(--reads)" />
          <Line {...LINE} dataKey="writes" name="writes" stroke="var(--writes)" />
          <Line {...LINE} dataKey="replicated" name="replication" stroke="var(--replication)" />
        </Chart>
      </section>
      <Latencies points={points} />
      {points.some((point) => point.errors > 0) && (
        <section aria-labelledby="errors-title">
          <h2 id="errors-title">Error replies in two seconds</h2>
          <Chart points={points} write={brief}>
            <Line {...LINE} dataKey="errors" name="errors" stroke="var(--bad)" />
          </Chart>
        </section>
      )}
    </>
  );
}

const PERCENTILES = [
  { field: "p50_us", title: "Latency, median" },
  { field: "p99_us", title: "Latency, 99th percentile" },
] as const;

/** Each percentile has its own chart and scale: beside the slowest requests the median would lie on the axis. */
export function Latencies({ points }: { points: TrafficPoint[] }) {
  if (!points.some((point) => point.read_latency ?? point.write_latency)) {
    return null;
  }
  return PERCENTILES.map(({ field, title }) => (
    <section key={field} aria-labelledby={`${field}-title`}>
      <h2 id={`${field}-title`}>{title}</h2>
      <Chart points={points} write={latency}>
        <Line {...LINE} dataKey={`read_latency.${field}`} name="reads" stroke="var(--reads)" />
        <Line {...LINE} dataKey={`write_latency.${field}`} name="writes" stroke="var(--writes)" />
      </Chart>
    </section>
  ));
}

const LINE = { type: "monotone", dot: false, strokeWidth: 2, isAnimationActive: false } as const;

function Figure({ name, kind, value }: { name: string; kind: string; value: number | undefined }) {
  return (
    <div className={kind}>
      <dt>{name}</dt>
      <dd>
        {value === undefined ? "–" : count(value)}
        <small> /s</small>
      </dd>
    </div>
  );
}

interface ChartProps {
  points: TrafficPoint[];
  write: (value: number) => string;
  children: React.ReactNode;
}

const time = new Intl.DateTimeFormat("en-GB", { timeStyle: "medium" });
const minute = new Intl.DateTimeFormat("en-GB", { timeStyle: "short" });

function Chart({ points, write, children }: ChartProps) {
  const end = points.at(-1)?.at_ms ?? 0;
  // A young cluster's past is not drawn as emptiness.
  const begin = Math.min(points.at(0)?.at_ms ?? end, end - LEAST_MS);
  return (
    <div className="chart">
      <ResponsiveContainer width="100%" height={260}>
        <LineChart data={points} margin={{ top: 8, right: 8, bottom: 0, left: 0 }}>
          <CartesianGrid vertical={false} />
          <XAxis
            dataKey="at_ms"
            type="number"
            domain={[begin, end]}
            ticks={minutes(begin, end)}
            tickFormatter={(at: number) => minute.format(at)}
            minTickGap={24}
          />
          <YAxis width={64} tickFormatter={write} tickLine={false} axisLine={false} />
          <Tooltip
            isAnimationActive={false}
            content={({ active, payload, label }) => (
              <Tip active={active} payload={payload} label={label} title={(at) => time.format(at)} write={write} />
            )}
          />
          <Legend itemSorter={null} />
          {children}
        </LineChart>
      </ResponsiveContainer>
    </div>
  );
}

/** The full minutes of what is shown; of a long time every second one. */
export function minutes(begin: number, end: number): number[] {
  const step = end - begin > SHOWN_MS / 2 ? 120_000 : 60_000;
  const first = Math.ceil(begin / step) * step;
  const count = Math.max(0, Math.floor((end - first) / step) + 1);
  return Array.from({ length: count }, (_, at) => first + at * step);
}
