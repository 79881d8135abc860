// The cluster as a picture: clients, router, hash function and shard manager, and each shard with its
// primary and replicas; below it the nodes.
import type { Group, Node, Overview, Replica, Router, Shard } from "./api";
import { CatchUps } from "./catchups";
import { Edges, type Edge } from "./edges";
import { bytes, compact, count, duration, list, some } from "./format";
import { Faults } from "./health";
import { movesOf } from "./moves";
import { placementOf, rangesOf } from "./ranges";
import { headline, isHeard, isMeasured, isStarting, journalLine, standing } from "./words";

export function ClusterPage({ overview, lost = false }: { overview: Overview; lost?: boolean }) {
  const keys = overview.shards.reduce((sum, shard) => sum + shard.keys, 0);
  const size = overview.shards.reduce((sum, shard) => sum + shard.bytes, 0);
  const role = journalLine(overview);
  return (
    <>
      <section className="lead">
        <h1>{headline(overview, lost)}</h1>
        <p className="quiet">
          {some(overview.nodes.length, "node")}, {some(overview.shards.length, "shard")}, {some(keys, "key")},{" "}
          {bytes(size)}
        </p>
        {role && <p className="quiet">{role}</p>}
        <Faults faults={overview.faults} />
      </section>
      <Picture overview={overview} />
      <CatchUps overview={overview} />
      <Nodes overview={overview} />
    </>
  );
}

function Picture({ overview }: { overview: Overview }) {
  const { routers, shards, manager } = overview;
  const placement = placementOf(overview);
  const direct = overview.nodes.reduce((sum, node) => sum + node.clients, 0);
  const routed = routers.reduce((sum, router) => sum + router.clients, 0);
  return (
    <section aria-labelledby="picture-title">
      <h2 id="picture-title" className="unseen">
        Who talks to whom
      </h2>
      <div className="picture">
        <Edges edges={waysOf(overview)} />
        <div className="tier">
          <div className="box clients" data-anchor="clients">
            <h3>Clients</h3>
            <p>{clientsOf(direct, routed, routers.length)}</p>
          </div>
        </div>
        {routers.length > 0 && (
          <div className="tier">
            {routers.map((router) => (
              <RouterBox key={router.http} router={router} />
            ))}
          </div>
        )}
        <div className="tier pair">
          <div className="box hash" data-anchor="hash">
            <h3>{placement.title}</h3>
            {placement.lines.map((line) => (
              <p key={line}>{line}</p>
            ))}
          </div>
          <div className="box turquoise" data-anchor="manager">
            <h3>Shard manager</h3>
            <Members group={manager} />
          </div>
        </div>
        <ul className="shards">
          {shards.map((shard) => (
            <ShardCard
              key={shard.shard}
              shard={shard}
              ranges={rangesOf(overview, shard.shard)}
              moves={movesOf(overview, shard.shard)}
            />
          ))}
        </ul>
      </div>
      <ul className="key" aria-hidden="true">
        <li className="turquoise">router, shard manager</li>
        <li className="orange">primary</li>
        <li className="blue">replica</li>
        <li className="pulse">heartbeats</li>
      </ul>
    </section>
  );
}

function clientsOf(direct: number, routed: number, routers: number): string {
  if (routers === 0) {
    return `${count(direct)} connected`;
  }
  return direct === 0 ? `${count(routed)} connected` : `${count(routed)} by router, ${count(direct)} direct`;
}

function RouterBox({ router }: { router: Router }) {
  const host = router.http.slice(0, router.http.lastIndexOf(":"));
  return (
    <div className={`box ${router.ready ? "turquoise" : "down"}`} data-anchor={`router ${router.http}`}>
      <h3>Router</h3>
      <p>{router.ready ? `${host}:${router.port}` : (router.reason ?? "not ready")}</p>
    </div>
  );
}

/** The replicas of the shard manager, in a row. */
function Members({ group }: { group: Group }) {
  return (
    <ul className="members">
      {group.replicas.map((replica) => (
        <li key={replica.node} className={colour(replica)}>
          <span className="unseen">{standing(replica, group)} on </span>
          node {replica.node}
        </li>
      ))}
    </ul>
  );
}

function colour(replica: Replica): string {
  if (!replica.answers) {
    return "down";
  }
  return replica.role === "primary" ? "orange" : "blue";
}

function ShardCard({ shard, ranges, moves }: { shard: Shard; ranges: string; moves: string }) {
  const primary = shard.replicas.filter((replica) => replica.role === "primary");
  const others = shard.replicas.filter((replica) => replica.role !== "primary");
  return (
    <li className={moves ? "card shard moving" : "card shard"} data-anchor={`shard ${shard.shard}`}>
      <Edges edges={heartbeatsOf(shard)} />
      <header>
        <h3>{shard.name}</h3>
        <p>{shard.state === "serving" ? ranges || some(shard.slots, "slot") : shard.state}</p>
      </header>
      <div className="tier">
        {primary.map((replica) => (
          <ReplicaBox key={replica.node} replica={replica} group={shard} />
        ))}
        {primary.length === 0 &&
          (isStarting(shard) ? <p className="box">first election</p> : <p className="box down">no primary</p>)}
      </div>
      <div className="tier">
        {others.map((replica) => (
          <ReplicaBox key={replica.node} replica={replica} group={shard} />
        ))}
      </div>
      <footer>
        {isMeasured(shard)
          ? `${compact(shard.keys)} ${shard.keys === 1 ? "key" : "keys"} · ${bytes(shard.bytes)}`
          : "size unknown"}
        {moves && <span className="moves">{moves}</span>}
      </footer>
    </li>
  );
}

function ReplicaBox({ replica, group }: { replica: Replica; group: Shard }) {
  return (
    <div className={`box ${colour(replica)}`} data-anchor={`node ${replica.node}`}>
      <h4>node {replica.node}</h4>
      <p>{isStarting(group) ? "starting" : standing(replica, group)}</p>
    </div>
  );
}

/** From a primary to those that it sends heartbeats to, if it says whom it hears. */
function heartbeatsOf(shard: Shard): Edge[] {
  const primary = shard.replicas.find((replica) => replica.role === "primary" && replica.answers);
  const others = primary ? shard.replicas.filter((replica) => replica !== primary) : [];
  return others.map((replica) => ({
    from: `node ${primary?.node}`,
    to: `node ${replica.node}`,
    kind: isHeard(replica) ? "beating" : "silent",
  }));
}

/** The ways of a request. */
function waysOf({ routers, shards }: Overview): Edge[] {
  const edges: Edge[] = [{ from: "manager", to: "hash", kind: "aside" }];
  if (routers.length === 0) {
    edges.push({ from: "clients", to: "hash", kind: "way" });
  }
  for (const router of routers) {
    const anchor = `router ${router.http}`;
    edges.push({ from: "clients", to: anchor, kind: "way" }, { from: anchor, to: "hash", kind: "way" });
  }
  for (const shard of shards) {
    edges.push({ from: "hash", to: `shard ${shard.shard}`, kind: "way" });
  }
  return edges;
}

function Nodes({ overview }: { overview: Overview }) {
  return (
    <section aria-labelledby="nodes-title">
      <h2 id="nodes-title">Nodes</h2>
      <table>
        <thead>
          <tr>
            <th scope="col">Node</th>
            <th scope="col">State</th>
            <th scope="col">Primary of</th>
            <th scope="col" className="wide">
              Address
            </th>
            <th scope="col" className="number wide">
              Clients
            </th>
            <th scope="col" className="number">
              Commands/s
            </th>
            <th scope="col" className="number wide">
              Up for
            </th>
          </tr>
        </thead>
        <tbody>
          {overview.nodes.map((node) => (
            <NodeRow key={node.node} node={node} overview={overview} />
          ))}
        </tbody>
      </table>
    </section>
  );
}

function NodeRow({ node, overview }: { node: Node; overview: Overview }) {
  const led = overview.shards.filter((shard) => shard.primary === node.node).map((shard) => shard.name);
  if (overview.manager.primary === node.node) {
    led.push("shard manager");
  }
  return (
    <tr className={node.answers ? undefined : "down"}>
      <th scope="row">
        {node.answers ? <a href={`//${node.http}/`}>node {node.node}</a> : `node ${node.node}`}
      </th>
      <td>{stateOf(node, overview)}</td>
      <td>{led.length > 0 ? list(led) : "nothing"}</td>
      <td className="wide">{node.client}</td>
      <td className="number wide">{node.answers ? count(node.clients) : ""}</td>
      <td className="number">{node.answers ? count(node.commands_per_second) : ""}</td>
      <td className="number wide">{node.answers ? duration(node.uptime_ms) : ""}</td>
    </tr>
  );
}

function stateOf(node: Node, overview: Overview): string {
  if (!node.answers) {
    return node.silent_ms < 1000 ? "down" : `down for ${duration(node.silent_ms)}`;
  }
  if (!node.ready) {
    return node.reason === null ? "not ready" : `not ready: ${node.reason}`;
  }
  const isHere = (replica: { node: number }) => replica.node === node.node;
  if (node.state === "draining" && !overview.shards.some((shard) => shard.replicas.some(isHere))) {
    return "drained";
  }
  return node.state === "in" ? "ready" : node.state;
}
