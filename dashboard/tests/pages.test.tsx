import { renderToStaticMarkup } from "react-dom/server";
import { expect, test } from "vitest";
import { Results, othersOf, rowsOf } from "../src/benchmarks";
import { ClusterPage } from "../src/cluster";
import { drawAll, type Box } from "../src/edges";
import { bytes, duration, latency } from "../src/format";
import { diskUsage } from "../src/health";
import { Logs, NoJobs } from "../src/jobs";
import { Load, cellsOf } from "../src/load";
import { slotIn } from "../src/ranges";
import { SlotsPage, pieces } from "../src/slots";
import { bytesOf } from "../src/text";
import { Latencies, join, minutes, path } from "../src/traffic";
import { sampleBalance, sampleBenchmarks, sampleJob, sampleJobs, sampleOverview, sampleTraffic } from "./samples";

test("the cluster's page names everything that the node has said", () => {
  const page = renderToStaticMarkup(<ClusterPage overview={sampleOverview} />);
  for (const shard of sampleOverview.shards) {
    expect(page).toContain(shard.name);
  }
  for (const node of sampleOverview.nodes) {
    expect(page).toContain(node.client);
  }
  expect(page).toContain("Node 3 is down: the process is not running.");
});

test("a shard of which no replica answers is not shown as empty", () => {
  const shards = sampleOverview.shards.map((shard) => {
    const replicas = shard.replicas.map((replica) => ({ ...replica, role: "replica", answers: false }));
    return { ...shard, primary: null, keys: 0, bytes: 0, replicas };
  });
  for (const Page of [ClusterPage, SlotsPage]) {
    expect(renderToStaticMarkup(<Page overview={{ ...sampleOverview, shards }} />)).toMatch(/no primary.*unknown/);
  }
});

test("a shard before its first election is no fault", () => {
  const shards = sampleOverview.shards.map((shard) => {
    const replicas = shard.replicas.map((replica) => ({ ...replica, role: "replica", answers: true, behind: null }));
    return { ...shard, primary: null, slots: 0, replicas };
  });
  for (const Page of [ClusterPage, SlotsPage]) {
    expect(renderToStaticMarkup(<Page overview={{ ...sampleOverview, shards }} />)).not.toContain("no primary");
  }
});

test("a draining node is drained once it has no replica", () => {
  const nodes = sampleOverview.nodes.map((node) => ({ ...node, state: "draining" }));
  expect(renderToStaticMarkup(<ClusterPage overview={{ ...sampleOverview, nodes }} />)).not.toContain("drained");
  const shards = sampleOverview.shards.map((shard) => {
    return { ...shard, replicas: shard.replicas.filter((replica) => replica.node !== 1) };
  });
  const page = renderToStaticMarkup(<ClusterPage overview={{ ...sampleOverview, nodes, shards }} />);
  expect(page).toMatch(/node 1<.a><.th><td>drained<.*node 2<.a><.th><td>draining</);
});

test("a disk's reserved blocks are not used, and the free space of all its nodes is free", () => {
  const sizes = { disk_total_bytes: 100, disk_used_bytes: 20, disk_free_bytes: 20 };
  const of = (nodes_here: number) => diskUsage({ ...sampleOverview.nodes[0]!.resources!, ...sizes, nodes_here });
  expect([0, 1, 3].map((nodes) => of(nodes).share)).toEqual([0.5, 0.5, 0.25]);
  expect(of(3).text).toBe("20 bytes of 80 bytes");
});

test("catch-ups and moves show bytes, rate and time left", () => {
  const page = renderToStaticMarkup(<ClusterPage overview={sampleOverview} />);
  expect(page).toMatch(/catching up.*shard-3 on node 2.*20 MB of 60 MB, 16 MB.s, 4 s left; writers are slowed/);
  expect(renderToStaticMarkup(<SlotsPage overview={sampleOverview} />)).toContain("15 kB of 39 kB, 1.3 MB/s");
});

test("the slots' page covers all slots, and shows what moves", () => {
  const shown = pieces(sampleOverview.slots).reduce((sum, piece) => sum + piece.width, 0);
  expect(shown).toBe(16384);
  const page = renderToStaticMarkup(<SlotsPage overview={sampleOverview} />);
  expect(page).toContain("64 slots from shard-1 to shard-2");
});

test("the slots' page says what was brought together and why, or that it is off", () => {
  const page = renderToStaticMarkup(<SlotsPage overview={sampleOverview} />);
  expect(page).toMatch(/Slots 3300 and 15495.*240 requests a second used them together.*on their way to shard-3/);
  const off = { ...sampleOverview, together: { on: false, bundles: [] } };
  expect(renderToStaticMarkup(<SlotsPage overview={off} />)).toContain("switched this off");
});

test("the heat map adds hot slots to their cells, and a hot key stays text", () => {
  const busy = cellsOf(sampleBalance).flatMap((work, cell) => (work > 0 ? [[cell, work]] : []));
  expect(busy).toEqual([
    [2, 10_000],
    [51, 420_000],
  ]);
  const page = renderToStaticMarkup(<Load balance={sampleBalance} overview={sampleOverview} />);
  expect(page).toMatch(/takes 80% of node 1.*&lt;b&gt;.*95% of 0.5 cores.*No figures/);
  expect(page).toMatch(/class="heat-5"[^>]*><title>Slots 3264 to 3327: 42% of a core/);
  expect(page).toMatch(/Move slot 100 from shard 1 to shard 2.*Node 1 was 98% busy/);
  const hot_keys = sampleBalance.hot_keys.map((hot) => ({ ...hot, name: null }));
  const redacted = renderToStaticMarkup(<Load balance={{ ...sampleBalance, hot_keys }} overview={sampleOverview} />);
  expect(redacted).toContain('type="password"');
});

test("shards are shown by their ranges, and a key is found in its range", () => {
  const range = { database: 0, slot: 7, keys: 3, bytes: 300, requests_per_second: 12, walks: false };
  const ranges = [
    { ...range, label: "a-h", from: "", to: "i", from_hex: "", shard: 1 },
    { ...range, label: "<i>", from: "i", to: "", from_hex: "69", shard: 2, slot: 9 },
  ];
  const overview = { ...sampleOverview, ranges };
  for (const Page of [ClusterPage, SlotsPage]) {
    expect(renderToStaticMarkup(<Page overview={overview} />)).toMatch(/a-h.*&lt;i&gt;/);
  }
  expect(renderToStaticMarkup(<ClusterPage overview={overview} />)).not.toContain("CRC16");
  expect(renderToStaticMarkup(<ClusterPage overview={sampleOverview} />)).toContain("CRC16");
  expect(["hz", "i", "é"].map((key) => slotIn(overview, 0, bytesOf(key)))).toEqual([7, 9, 9]);
  expect(slotIn(overview, 1, bytesOf("foo"))).toBe(12182);
  const redacted = ranges.map((range) => ({ ...range, from_hex: "redacted" }));
  expect(slotIn({ ...overview, ranges: redacted }, 0, bytesOf("i"))).toBeNull();
});

test("both shards of a move are marked, and none without a move", () => {
  for (const Page of [ClusterPage, SlotsPage]) {
    const twice = { ...sampleOverview, moves: sampleOverview.moves.flatMap((move) => [move, { ...move, id: 9 }]) };
    const page = renderToStaticMarkup(<Page overview={twice} />);
    expect(page.match(/(sends|receives) [^<]*/g)).toEqual([
      "sends 128 slots to shard-2",
      "receives 128 slots from shard-1",
    ]);
    const calm = renderToStaticMarkup(<Page overview={{ ...sampleOverview, moves: [] }} />);
    expect(calm).not.toMatch(/sends|receives|moving/);
  }
});

test("the median and the 99th percentile have a chart each", () => {
  const page = renderToStaticMarkup(<Latencies points={sampleTraffic.points} />);
  expect(page).toMatch(/median.*class="chart".*99th percentile.*class="chart"/);
  expect(renderToStaticMarkup(<Latencies points={[]} />)).toBe("");
});

test("the past is fetched again when a node begins to answer", () => {
  const without = { ...sampleTraffic, nodes: 1, points: sampleTraffic.points.map((point) => ({ ...point, reads: 0 })) };
  const first = join(null, without);
  expect(path(first)).toContain("after_ms");
  const second = join(first, { ...sampleTraffic, points: [] });
  expect(path(second)).toBe("/api/v1/traffic");
  const third = join(second, sampleTraffic);
  expect(third.points).toEqual(sampleTraffic.points);
  expect(path(third)).toContain("after_ms");
  expect(join(third, without).points).toEqual(sampleTraffic.points);
});

test("points are joined once, and old ones go", () => {
  const first = join(null, sampleTraffic);
  expect(join(first, sampleTraffic)).toEqual(first);
  const last = sampleTraffic.points.at(-1);
  expect(last).toBeDefined();
  const later = { ...sampleTraffic, points: last ? [{ ...last, at_ms: last.at_ms + 599_000 }] : [] };
  expect(join(first, later).points.length).toBe(2);
});

test("the side of a chart has full minutes", () => {
  expect(minutes(90_000, 210_000)).toEqual([120_000, 180_000]);
  expect(minutes(0, 600_000)).toEqual([0, 120_000, 240_000, 360_000, 480_000, 600_000]);
});

test("a chart has the numbers of its file", () => {
  const [newest] = sampleBenchmarks;
  expect(newest).toBeDefined();
  if (newest) {
    const reference = othersOf(sampleBenchmarks, newest)[0];
    const rows = rowsOf(newest.points, reference?.points ?? []);
    expect(rows.map((row) => row.nodes)).toEqual([1, 3, 5, 10]);
    expect(newest.points[1]).toMatchObject(rows[1]!.shown!);
    expect(rows[1]?.other?.reads_per_second).toBe(42000);
  }
});

test("a run that compares loads shows the mean of each load and size", () => {
  const plain = sampleBenchmarks[0]!;
  const point = (shards: number, rate: number) => {
    const cpu = { cpu_per_request_us: 30, busiest_node_cpu_per_request_us: 12.5 };
    const loads = [{ load: "mget-10", distribution: "zipf", requests_per_second: rate, errors: 0, ...cpu }];
    return { ...plain.points[1]!, shards, loads };
  };
  const byLoad = { ...plain, measured_at: 1, points: [point(1, 9000), point(3, 4700), point(1, 11_000)] };
  const page = renderToStaticMarkup(<Results results={[byLoad, plain]} />);
  for (const text of ["mget-10", "zipf keys", ">3:1<", ">3:3<", "10,000", "4,700", "30.0 (12.5) µs"]) {
    expect(page).toContain(text);
  }
  expect(page).not.toContain("Compare with");
  expect(othersOf([byLoad, plain], plain)).toEqual([plain.reference]);
});

test("a job in a list is the same job by itself", () => {
  const listed = sampleJobs.find((job) => job.job === sampleJob.job);
  expect(sampleJob).toMatchObject(listed ?? { job: "one of the list" });
  expect(sampleJob.partitions?.length).toBe(sampleJob.standing?.reduces_done);
});

test("the log of a task is shown as text", () => {
  const page = renderToStaticMarkup(<Logs job="wc-1" logs={[{ attempt: "m-00000-1-1", text: "in <module>" }]} />);
  expect(page).toContain("m-00000-1-1");
  expect(page).toContain("<pre>in &lt;module&gt;</pre>");
});

test("the first job goes to a node that answers, where clients go", () => {
  const [first, ...others] = sampleOverview.nodes;
  expect(first && others[0]).toBeDefined();
  if (first && others[0]) {
    const page = renderToStaticMarkup(<NoJobs nodes={[{ ...first, answers: false }, { ...others[0], answers: true }]} />);
    expect(page).toContain(`kv://${others[0].client}/?match=`);
  }
});

test("lines lead around a row that is in their way", () => {
  const box = (left: number, top: number): Box => ({ left, top, right: left + 100, bottom: top + 50 });
  const boxes = new Map([
    ["a", box(200, 0)],
    ["b", box(0, 100)],
    ["c", box(200, 300)],
  ]);
  const drawn = drawAll(
    [
      { from: "a", to: "b", kind: "way" },
      { from: "a", to: "c", kind: "way" },
      { from: "a", to: "nowhere", kind: "way" },
    ],
    boxes,
  );
  expect(drawn.map((edge) => edge.id)).toEqual(["a to b", "a to c"]);
  expect(drawn[0]?.path.startsWith("M250,50")).toBe(true);
  expect(drawn[0]?.path.endsWith("L50,100")).toBe(true);
  expect(drawn[1]?.path).toContain("1,286");
});

test("numbers are written for readers", () => {
  expect([bytes(1), bytes(50), bytes(2_900_000), bytes(39_262)]).toEqual(["1 byte", "50 bytes", "2.9 MB", "39 kB"]);
  expect([duration(400), duration(61_000), duration(90_061_000)]).toEqual(["0 s", "1 min 1 s", "1 d 1 h"]);
  expect([latency(350), latency(12_400), latency(1_200_000)]).toEqual(["0.35 ms", "12 ms", "1.2 s"]);
});
