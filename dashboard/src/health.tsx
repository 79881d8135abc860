// Faults, what each node uses of its limits, error replies, and what has happened lately.
import type { ClusterEvent, Fault, Node, Overview, Resources } from "./api";
import { bytes, count, moment, some } from "./format";
import { usePolled } from "./live";
import { Table } from "./table";
import { headline } from "./words";

const TIMELINE_EVERY_MS = 2000;

export function HealthPage({ overview, lost }: { overview: Overview; lost: boolean }) {
  return (
    <>
      <section className="lead">
        <h1>{headline(overview, lost)}</h1>
        <Faults faults={overview.faults} />
      </section>
      <section>
        <h2>Memory, disk and processor</h2>
        <ul className="resources">
          {overview.nodes.map((node) => (
            <NodeCard key={node.node} node={node} faults={overview.faults} />
          ))}
        </ul>
      </section>
      <Errors overview={overview} />
      <Timeline />
    </>
  );
}

export function Faults({ faults }: { faults: Fault[] }) {
  return faults.map((fault) => (
    <ul key={fault.kind} className={`fault ${fault.severity}`} aria-label={fault.severity}>
      {fault.details.map((detail) => (
        <li key={detail}>{detail}</li>
      ))}
      <li className="quiet">{fault.remedy}</li>
      {fault.steps.map(({ text, command }) => (
        <li key={command}>
          <p className="quiet">{text}:</p>
          <pre>{command}</pre>
        </li>
      ))}
    </ul>
  ));
}

function NodeCard({ node: { node, resources: uses, reason }, faults }: { node: Node; faults: Fault[] }) {
  const severityOf = (topic: string) =>
    faults.find((fault) => fault.kind.startsWith(topic) && fault.nodes.includes(node))?.severity;
  return (
    <li className="card">
      <h3>node {node}</h3>
      {uses === null ? (
        <p className="quiet">No figures: {reason}.</p>
      ) : (
        <>
          <Gauge
            name="Memory"
            severity={severityOf("memory")}
            {...usage(uses.data_bytes, uses.memory_max_bytes, bytes)}
            note={`Keys and values. The process has ${bytes(uses.resident_bytes)}.`}
          />
          {uses.disk_total_bytes > 0 && <Gauge name="Disk" severity={severityOf("disk")} {...diskUsage(uses)} />}
          {uses.cores > 0 && (
            <Gauge
              name="Processor"
              {...usage(uses.cpu_percent, 100 * uses.cores, (percent) => `${count(percent)} %`)}
              note={`${some(uses.cores, "core")}. 100 % is one core.`}
            />
          )}
        </>
      )}
    </li>
  );
}

interface GaugeProps {
  name: string;
  severity?: string | undefined;
  share: number;
  text: string;
  note: string;
}

/** A gauge's share and text. A limit of 0 is no limit. */
function usage(used: number, limit: number, write: (value: number) => string) {
  return limit > 0
    ? { share: used / limit, text: `${write(used)} of ${write(limit)}` }
    : { share: 0, text: `${write(used)}, no limit` };
}

export function Gauge({ name, severity = "", share, text, note }: GaugeProps) {
  return (
    <div className={`gauge ${severity}`}>
      <p>
        <span>{name}</span>
        <span>{text}</span>
      </p>
      <progress aria-label={name} value={share} />
      <small className="quiet">{note}</small>
    </div>
  );
}

function Errors({ overview }: { overview: Overview }) {
  const processes = [
    ...overview.nodes.map(({ node, errors }) => ({ name: `node ${node}`, errors })),
    ...overview.routers.map(({ http, errors }) => ({ name: `router ${http}`, errors })),
  ];
  const rows = processes
    .flatMap(({ name, errors }) => Object.entries(errors).map(([word, replies]) => ({ name, word, replies })))
    .filter(({ word }) => word !== "MOVED")
    .sort((a, b) => b.replies - a.replies);
  return (
    <section>
      <h2>Errors</h2>
      <Table
        rows={rows}
        empty="No process has sent an error reply since its start."
        columns={[
          { title: "Error", cell: (row) => row.word },
          { title: "Sent by", cell: (row) => row.name },
          { title: "Since its start", style: "number", cell: (row) => count(row.replies) },
        ]}
      />
    </section>
  );
}

function Timeline() {
  const { answer, error } = usePolled<ClusterEvent[]>("/api/v1/timeline", TIMELINE_EVERY_MS);
  return (
    <section>
      <h2>Timeline</h2>
      {error && <p className="quiet">{error}</p>}
      <ol className="timeline">
        {answer?.map((event) => (
          <li key={`${event.at_ms} ${event.text}`} className={event.kind}>
            <time className="quiet">{moment(event.at_ms)}</time>
            <span>{event.text}</span>
          </li>
        ))}
      </ol>
    </section>
  );
}

/** A disk's gauge. As in `df`, blocks that the file system reserves for root are neither used nor free. */
export function diskUsage(disk: Resources): Pick<GaugeProps, "share" | "text" | "note"> {
  const { disk_used_bytes: used, disk_free_bytes: free } = disk;
  // Each node on the disk reports only its share of the free space.
  const usable = used + free * Math.max(1, disk.nodes_here);
  const note = `${bytes(free)} free for this node. It refuses writes below ${bytes(disk.disk_reserve_bytes)}.`;
  // A node of an older release does not report the used bytes.
  return used > 0 ? { ...usage(used, usable, bytes), note } : { share: 0, text: "unknown", note };
}
