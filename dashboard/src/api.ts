// What a node says over HTTP. The tests hold these types against the samples in docs/api, which the server's
// tests hold against the server.

export interface Overview {
  at_ms: number;
  state: string;
  version: string;
  cluster: string | null;
  node: number | null;
  config: number;
  settled: boolean;
  faults: Fault[];
  journal: { age_ms: number | null } | null;
  standby: { from: string; lag_ms: number | null } | null;
  closed: boolean;
  routers: Router[];
  manager: Group;
  shards: Shard[];
  nodes: Node[];
  slots: Slots[];
  /** Only with an ordered database. */
  ranges?: Range[];
  moves: Move[];
  together: Together;
  orders: string[];
  benchmarks_dir?: string;
}

export interface Fault {
  kind: string;
  severity: string;
  summary: string;
  details: string[];
  nodes: number[];
  remedy: string;
  steps: { text: string; command: string }[];
}

export interface Router {
  http: string;
  port: number;
  ready: boolean;
  reason: string | null;
  clients: number;
  requests_waiting: number;
  errors: Record<string, number>;
}

export interface Node {
  node: number;
  state: string;
  answers: boolean;
  silent_ms: number;
  ready: boolean;
  reason: string | null;
  client: string;
  http: string;
  pid: number;
  uptime_ms: number;
  clients: number;
  commands_per_second: number;
  resources: Resources | null;
  errors: Record<string, number>;
}

export interface Resources {
  data_bytes: number;
  memory_max_bytes: number;
  resident_bytes: number;
  disk_free_bytes: number;
  disk_total_bytes: number;
  disk_used_bytes: number;
  disk_reserve_bytes: number;
  nodes_here: number;
  cpu_percent: number;
  cores: number;
}

export interface Group {
  primary: number | null;
  term: number;
  commit: number;
  recovered: boolean;
  replicas: Replica[];
}

export interface Replica {
  node: number;
  role: string;
  answers: boolean;
  behind: number | null;
  silent_ms: number | null;
  /** Only while the replica is behind. */
  catch_up?: CatchUp;
}

export interface CatchUp {
  needs_snapshot: boolean;
  behind_ms: number;
  done_bytes: number;
  left_bytes: number;
  bytes_per_second: number;
  left_ms: number | null;
  slows_writers: boolean;
}

export interface Shard extends Group {
  shard: number;
  name: string;
  state: string;
  slots: number;
  slots_wanted: number;
  keys: number;
  bytes: number;
}

export interface Range {
  database: number;
  label: string;
  from: string;
  to: string;
  from_hex: string;
  slot: number;
  shard: number;
  keys: number;
  bytes: number;
  requests_per_second: number;
  walks: boolean;
  /** The node withholds the bounds until the caller logs in. */
  redacted?: boolean;
}

export interface Slots {
  first: number;
  last: number;
  shard: number | null;
  moving_to: number | null;
}

export interface Move {
  id: number;
  from: number | null;
  to: number;
  slots: number;
  phase: string;
  cancelled: boolean;
  sent_bytes: number;
  bytes: number;
  bytes_per_second: number;
  left_s: number | null;
}

export interface Together {
  on: boolean | null;
  bundles: Bundle[];
}

export interface Bundle {
  slots: number[];
  shard: number | null;
  arrived: boolean;
  reason: string;
  per_second: number | null;
}

/** All work is processor time in microseconds per second. */
export interface Balance {
  mode: string;
  verdict: string | null;
  steps: { number: number; action: string; reason: string }[];
  nodes: NodeLoad[];
  hot_keys: HotKey[];
  hot_slots: { slot: number; work_us: number }[];
  buckets_us: number[];
}

export interface NodeLoad {
  node: number;
  busy_percent: number | null;
  capacity_us: number | null;
  shards: { shard: number; work_us: number }[];
}

export interface HotKey {
  node: number;
  shard: number;
  slot: number;
  percent: number;
  /** `null` if the caller may not see the key. */
  name: { database: number; key: string; hex: string } | null;
}

export interface Traffic {
  step_ms: number;
  nodes: number;
  points: TrafficPoint[];
}

export interface TrafficPoint {
  at_ms: number;
  reads: number;
  writes: number;
  replicated: number;
  errors: number;
  read_latency: Percentiles | null;
  write_latency: Percentiles | null;
}

export interface Percentiles {
  p50_us: number;
  p99_us: number;
}

export interface Job {
  job: string;
  state: string;
  standing?: Standing | null;
  end?: End | null;
  partitions?: Partition[];
  logs?: AttemptLog[];
}

export interface AttemptLog {
  attempt: string;
  text: string;
}

export interface Standing {
  epoch: number;
  program: string;
  output: string;
  maps: number;
  maps_done: number;
  reduces: number;
  reduces_done: number;
  running: number;
  workers: number;
  attempts: number;
  failures: number;
  backups: number;
  /** Absent or 0 in the record of an older release. */
  began_ms?: number;
  seconds: number;
  counters: Record<string, number>;
}

export interface End {
  state: string;
  reason?: string;
}

export interface Partition {
  partition: number;
  attempt: string;
  counters: Record<string, number>;
}

export interface Benchmark {
  title: string;
  measured_at: number;
  kvorum: string;
  caption: string;
  notes: string[];
  points: BenchmarkPoint[];
  reference?: { name: string; points: Figures[] } | null;
}

/** What a chart shows of a cluster of this size. */
export interface Figures {
  nodes: number;
  reads_per_second: number;
  writes_per_second: number;
  replicated_per_second: number;
}

export interface BenchmarkPoint extends Figures {
  shards: number;
  replicas: number;
  errors: number;
  /** Only in a result that compares loads. */
  loads?: LoadFigures[];
}

/** One load at one size. */
export interface LoadFigures {
  load: string;
  distribution: string;
  requests_per_second: number;
  cpu_per_request_us: number;
  busiest_node_cpu_per_request_us: number;
  errors: number;
}

export interface ClusterEvent {
  at_ms: number;
  kind: string;
  text: string;
}

export interface Key {
  key: string;
  hex: string;
  type: string;
  type_label: string;
  bytes: number | null;
  ttl_ms: number | null;
}

export interface Keys {
  keys: Key[];
  next: string | null;
}

export interface Value extends Key {
  length: number;
  rows: string[][];
  next: string | null;
}

export interface Top {
  hottest: { database: number; key: string; hex: string; requests: number }[];
  largest: { database: number; key: string; hex: string; type_label: string; bytes: number }[];
  prefixes: { database: number; prefix: string; keys: number; bytes: number }[];
  bytes: number;
  keys: number;
  examined: number;
  gaps: string[];
}

export interface SlowRequest {
  at_ms: number;
  took_us: number;
  arguments: string[];
  client: string;
  client_name: string;
}

/** An answer with the status code of an error. */
export class Refusal extends Error {
  readonly status: number;

  constructor(status: number, said: string) {
    super(said === "" ? `This node cannot tell (${status}).` : said);
    this.status = status;
  }
}

/** Sends a request to the node that this page comes from. */
export async function request(path: string, signal: AbortSignal, headers: Record<string, string>): Promise<Response> {
  const answer = await fetch(path, { signal, headers, cache: "no-store" });
  if (!answer.ok) {
    throw new Refusal(answer.status, (await answer.text()).trim());
  }
  return answer;
}

export async function ask<T>(path: string, signal: AbortSignal, headers: Record<string, string>): Promise<T> {
  return (await (await request(path, signal, headers)).json()) as T;
}

export interface SearchIndex {
  name: string;
  documents: number;
  bytes: number;
  indexed: number;
  unlinked_vectors: number;
  failures: number;
}
