// A result of `kvorum bench scale` that compares loads: a bar chart for each load, and the numbers.
import { Bar, BarChart, CartesianGrid, Legend, ResponsiveContainer, XAxis, YAxis } from "recharts";
import type { BenchmarkPoint } from "./api";
import { brief, count, mean } from "./format";

function colourOf(index: number): string {
  return index === 0 ? "var(--reads)" : "var(--writes)";
}

function distinct(names: string[]): string[] {
  return [...new Set(names)];
}

function sizeOf(point: BenchmarkPoint): string {
  return `${point.nodes}:${point.shards}`;
}

/** The sizes, loads and distributions of a result, each in the order of its first measurement. */
function namesOf(points: BenchmarkPoint[]) {
  const runs = points.flatMap((point) => point.loads ?? []);
  return {
    sizes: distinct(points.map(sizeOf)),
    loads: distinct(runs.map((run) => run.load)),
    distributions: distinct(runs.map((run) => run.distribution)),
  };
}

/** The figures of one load at one size: the mean, if the size was measured several times. */
function cellOf(points: BenchmarkPoint[], size: string, load: string, distribution: string) {
  const runs = points
    .filter((point) => sizeOf(point) === size)
    .flatMap((point) => point.loads ?? [])
    .filter((run) => run.load === load && run.distribution === distribution);
  return {
    rate: mean(runs.map((run) => run.requests_per_second)),
    cpuUs: mean(runs.map((run) => run.cpu_per_request_us)),
    busiestUs: mean(runs.map((run) => run.busiest_node_cpu_per_request_us)),
    errors: runs.reduce((sum, run) => sum + run.errors, 0),
  };
}

export function LoadCharts({ points }: { points: BenchmarkPoint[] }) {
  const { sizes, loads, distributions } = namesOf(points);
  const rowOf = (size: string, load: string) => ({
    size,
    ...Object.fromEntries(distributions.map((name) => [name, cellOf(points, size, load, name).rate])),
  });
  return (
    <div className="load-charts">
      {loads.map((load) => (
        <div key={load} className="chart">
          <h2>{load}</h2>
          <ResponsiveContainer width="100%" height={200}>
            <BarChart data={sizes.map((size) => rowOf(size, load))}>
              <CartesianGrid vertical={false} />
              <XAxis dataKey="size" />
              <YAxis width={48} tickFormatter={brief} tickLine={false} axisLine={false} />
              <Legend itemSorter={null} />
              {distributions.map((name, index) => (
                <Bar key={name} dataKey={name} name={`${name} keys`} fill={colourOf(index)} isAnimationActive={false} />
              ))}
            </BarChart>
          </ResponsiveContainer>
        </div>
      ))}
    </div>
  );
}

export function LoadTables({ points }: { points: BenchmarkPoint[] }) {
  const { sizes, loads, distributions } = namesOf(points);
  return distributions.map((distribution) => (
    <section key={distribution} aria-label={`In numbers, ${distribution} keys`}>
      <h2>In numbers, {distribution} keys</h2>
      <p className="quiet">Requests per second, and CPU time per request of all nodes (of the busiest node).</p>
      <table>
        <thead>
          <tr>
            <th scope="col">Load</th>
            {sizes.map((size) => (
              <th key={size} scope="col" className="number">
                {size}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {loads.map((load) => (
            <tr key={load}>
              <th scope="row">{load}</th>
              {sizes.map((size) => {
                const { rate, cpuUs, busiestUs, errors } = cellOf(points, size, load, distribution);
                return (
                  <td key={size} className="number">
                    {count(rate)}
                    <div className="quiet wide">{`${cpuUs.toFixed(1)} (${busiestUs.toFixed(1)}) µs`}</div>
                    {errors > 0 && <div>{count(errors)} failed</div>}
                  </td>
                );
              })}
            </tr>
          ))}
        </tbody>
      </table>
    </section>
  ));
}
