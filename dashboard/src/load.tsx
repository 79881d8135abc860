// How busy the nodes are, a heat map of the slots, and the steps that the balancer has taken.
import type { Balance, HotKey, NodeLoad, Overview } from "./api";
import { some } from "./format";
import { Gauge } from "./health";
import { KeyLink } from "./keys";
import { usePolled } from "./live";
import { LogIn } from "./login";
import { nameOf } from "./moves";
import { SLOTS } from "./slot";
import { MapFrame, ROW, ownerOf } from "./slots";
import { Table } from "./table";

const EVERY_MS = 1000;
const CORE_US = 1_000_000;
/** The lower bound of each colour, in percent of a core. The scale is fixed, so that an idle cluster stays pale. */
const HEAT_PERCENTS = [0, 0.01, 0.1, 0.5, 2, 10];
/** Most hot slots in the table, and most shards on a node's card. */
const ROWS_MAX = 10;
const SHARDS_MAX = 3;

export function LoadPage({ overview }: { overview: Overview }) {
  const { answer, error } = usePolled<Balance>("/api/v1/balance", EVERY_MS);
  return (
    <>
      {error !== null && <p className="fault warning">{error}</p>}
      {answer ? <Load balance={answer} overview={overview} /> : error === null && <p className="quiet">Asking the node.</p>}
    </>
  );
}

export function Load({ balance, overview }: { balance: Balance; overview: Overview }) {
  return (
    <>
      <section className="lead">
        <h1>{balance.mode === "on" ? "Balancing is on" : "Balancing is off"}</h1>
        <p className="quiet">{sentence(explanationOf(balance))}</p>
        {balance.hot_keys.map((hot) => (
          <HotKeyNote key={`${hot.node} ${hot.slot}`} hot={hot} overview={overview} />
        ))}
        {balance.hot_keys.some((hot) => hot.name === null) && <LogIn />}
      </section>
      <section>
        <h2 className="unseen">Nodes</h2>
        <ul className="resources">
          {balance.nodes.map((node) => (
            <NodeCard key={node.node} node={node} overview={overview} />
          ))}
        </ul>
      </section>
      <HeatMap balance={balance} />
      <section>
        <h2>Hottest slots</h2>
        <Table
          rows={balance.hot_slots.filter((hot) => heatOf(hot.work_us) > 1).slice(0, ROWS_MAX)}
          empty="No slot stands out."
          columns={[
            { title: "Slot", cell: (hot) => hot.slot },
            { title: "Shard", cell: (hot) => nameOf(overview, ownerOf(overview.slots, hot.slot)) },
            { title: "Share of a core", style: "number", cell: (hot) => share(hot.work_us, CORE_US) },
          ]}
        />
      </section>
      <section>
        <h2>Last steps</h2>
        <Table
          rows={[...balance.steps].reverse()}
          empty="The balancer has taken no step."
          columns={[
            { title: "Step", cell: (step) => step.number },
            { title: "Action", cell: (step) => sentence(step.action) },
            { title: "Reason", cell: (step) => sentence(step.reason) },
          ]}
        />
      </section>
    </>
  );
}

function explanationOf({ mode, verdict }: Balance): string {
  switch (mode) {
    case "on":
      return verdict ?? "nothing moves while no primary of the shard manager answers";
    case "unavailable":
      return "it can be turned on once the upgrade is finished";
    default:
      return "to spread the load, run: kvorum ctl balance on";
  }
}

function sentence(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

/** 0.12%, 40% */
function share(workUs: number, wholeUs: number): string {
  const percent = (100 * workUs) / wholeUs;
  return `${percent >= 10 ? Math.round(percent) : Number(percent.toPrecision(2))}%`;
}

function HotKeyNote({ hot, overview }: { hot: HotKey; overview: Overview }) {
  return (
    <div className="fault warning">
      <p>
        One key in slot {hot.slot} of {nameOf(overview, hot.shard)} takes {hot.percent}% of node {hot.node}
        {hot.name ? ":" : ". Log in as a user who may read it to see its name."}
      </p>
      {hot.name && (
        <p className="data">
          <KeyLink database={hot.name.database} of={hot.name} />
        </p>
      )}
    </div>
  );
}

function NodeCard({ node, overview }: { node: NodeLoad; overview: Overview }) {
  const { busy_percent, capacity_us } = node;
  if (busy_percent === null || capacity_us === null) {
    return (
      <li className="card">
        <h3>node {node.node}</h3>
        <p className="quiet">No figures.</p>
      </li>
    );
  }
  const parts = node.shards
    .filter((load) => 100 * load.work_us >= capacity_us)
    .slice(0, SHARDS_MAX)
    .map((load) => `${nameOf(overview, load.shard)} ${share(load.work_us, capacity_us)}`);
  return (
    <li className="card">
      <h3>node {node.node}</h3>
      <Gauge
        name="Busy"
        share={busy_percent / 100}
        text={`${busy_percent}% of ${capacity_us >= CORE_US ? "a core" : `${Math.round(capacity_us / 1e4) / 100} cores`}`}
        note={parts.join(" · ") || "No shard has much work here."}
      />
    </li>
  );
}

function heatOf(workUs: number): number {
  return HEAT_PERCENTS.filter((percent) => (100 * workUs) / CORE_US >= percent).length - 1;
}

/** The work of each run of slots, with its hot slots. */
export function cellsOf({ buckets_us, hot_slots }: Pick<Balance, "buckets_us" | "hot_slots">): number[] {
  const cells = [...buckets_us];
  for (const { slot, work_us } of hot_slots) {
    const cell = Math.floor((slot * cells.length) / SLOTS);
    cells[cell] = (cells[cell] ?? 0) + work_us;
  }
  return cells;
}

function HeatMap({ balance }: { balance: Balance }) {
  const cells = cellsOf(balance);
  const width = SLOTS / cells.length;
  return (
    <section>
      <h2>Load of the slots</h2>
      <MapFrame>
        {cells.map((workUs, cell) => (
          <rect
            key={cell}
            className={`heat-${heatOf(workUs)}`}
            x={((cell * width) % ROW) + 1}
            y={Math.floor((cell * width) / ROW) + 0.05}
            width={width - 2}
            height="0.9"
          >
            <title>{`Slots ${cell * width} to ${(cell + 1) * width - 1}: ${share(workUs, CORE_US)} of a core`}</title>
          </rect>
        ))}
      </MapFrame>
      <ul className="key heat">
        <li>Share of a core for {some(width, "slot")}:</li>
        {HEAT_PERCENTS.map((percent, heat) => (
          <li key={percent}>
            <svg className="swatch" viewBox="0 0 1 1" aria-hidden="true">
              <rect className={`heat-${heat}`} width="1" height="1" />
            </svg>
            {percent === 0 ? "idle" : `from ${percent}%`}
          </li>
        ))}
      </ul>
    </section>
  );
}
