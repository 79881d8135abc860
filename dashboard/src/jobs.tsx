// MapReduce jobs: how far they are, what went wrong on the way, and whether the work was evenly spread.
import { useState } from "react";
import type { AttemptLog, Job, Node, Partition, Standing } from "./api";
import { Failures } from "./failures";
import { bytes, count, duration, mean, moment, some } from "./format";
import { usePolled } from "./live";
import { Denied } from "./login";
import { shellWord } from "./text";

const EVERY_MS = 1000;

export function JobsPage({ nodes }: { nodes: Node[] }) {
  const { answer, error, denied } = usePolled<Job[]>("/api/v1/jobs", EVERY_MS);
  if (denied) {
    return <Denied reason={error ?? ""} />;
  }
  const jobs = answer ? [...answer].reverse() : [];
  const running = jobs.filter((job) => job.state === "running" || job.state === "orphaned").length;
  return (
    <>
      <section className="lead">
        <h1>{running > 0 ? `${some(running, "job")} running` : "MapReduce jobs"}</h1>
        {error !== null && <p className="quiet">{error}</p>}
        {answer === null && error === null && <p className="quiet">Asking the node.</p>}
      </section>
      {answer !== null && jobs.length === 0 && <NoJobs nodes={nodes} />}
      <ul className="jobs">
        {jobs.map((job) => (
          <Failures key={job.job} instead={<li className="card job">The report of {job.job} cannot be read.</li>}>
            <JobCard job={job} />
          </Failures>
        ))}
      </ul>
    </>
  );
}

/** What to type for a first job. It goes where clients go, which is not the address of this page. */
export function NoJobs({ nodes }: { nodes: Node[] }) {
  const client = (nodes.find((node) => node.answers) ?? nodes[0])?.client ?? "HOST:PORT";
  const input = `kv://${client}/?match=book:*`;
  return (
    <section className="empty">
      <p>
        No job is known yet. A job shows here if it reads or writes this cluster's keys, or runs with{" "}
        <code>--cluster</code>. This one counts the words in all keys that begin with <code>book:</code>
      </p>
      <pre>kvorum mr run --app wc --input {shellWord(input)} --output out</pre>
    </section>
  );
}

const STATES: Record<string, string> = {
  running: "running",
  orphaned: "waiting for a coordinator",
  succeeded: "done",
  failed: "failed",
};

function JobCard({ job }: { job: Job }) {
  const [open, setOpen] = useState(false);
  const standing = job.standing;
  return (
    <li className={`card job ${job.state}`}>
      <header>
        <h2>{standing?.program ?? job.job}</h2>
        <p className="state">{STATES[job.state] ?? job.state}</p>
      </header>
      {standing && <Progress standing={standing} />}
      {job.end?.reason && <p className="reason">{job.end.reason}</p>}
      <details onToggle={(event) => setOpen(event.currentTarget.open)}>
        <summary>
          {job.job}
          {standing?.began_ms ? `, ${moment(standing.began_ms)}` : ""}
          {standing && `, ${duration(standing.seconds * 1000)}`}
        </summary>
        {open && <Details job={job.job} />}
      </details>
    </li>
  );
}

function Progress({ standing }: { standing: Standing }) {
  const parts = [some(standing.attempts, "attempt")];
  if (standing.failures > 0) {
    parts.push(`${count(standing.failures)} failed`);
  }
  if (standing.backups > 0) {
    parts.push(some(standing.backups, "backup"));
  }
  if (standing.epoch > 1) {
    parts.push(some(standing.epoch - 1, "coordinator") + " replaced");
  }
  parts.push(some(standing.workers, "worker"));
  return (
    <>
      <div className="stages">
        <Stage name="Map" done={standing.maps_done} all={standing.maps} />
        <Stage name="Reduce" done={standing.reduces_done} all={standing.reduces} />
      </div>
      <p className="quiet">{parts.join(" · ")}</p>
    </>
  );
}

function Stage({ name, done, all }: { name: string; done: number; all: number }) {
  return (
    <label className="stage">
      <span>{name}</span>
      <progress value={done} max={Math.max(all, 1)} />
      <span className="number">
        {count(done)} of {count(all)}
      </span>
    </label>
  );
}

function Details({ job }: { job: string }) {
  const { answer, error } = usePolled<Job>(`/api/v1/jobs/${encodeURIComponent(job)}`, EVERY_MS);
  if (!answer) {
    return <p className="quiet">{error ?? "Asking the node."}</p>;
  }
  const counters = Object.entries(answer.standing?.counters ?? {});
  return (
    <>
      {answer.standing && <p className="quiet">Output: {answer.standing.output}</p>}
      {counters.length > 0 && (
        <dl className="counters">
          {counters.map(([name, value]) => (
            <div key={name}>
              <dt>{name.replaceAll("_", " ")}</dt>
              <dd>{name.endsWith("_bytes") ? bytes(value) : count(value)}</dd>
            </div>
          ))}
        </dl>
      )}
      <Skew partitions={answer.partitions ?? []} />
      <Logs job={job} logs={answer.logs ?? []} />
    </>
  );
}

/** What tasks wrote to their standard error, and why attempts failed. */
export function Logs({ job, logs }: { job: string; logs: AttemptLog[] }) {
  if (logs.length === 0) {
    return null;
  }
  return (
    <section>
      <h3>Logs</h3>
      <p className="quiet">
        These are the ends of the last logs. <code>kvorum mr logs {job} --cluster HOST:PORT</code> prints all.
      </p>
      {logs.map((log) => (
        <div key={log.attempt}>
          <p className="quiet">{log.attempt}</p>
          <pre>{log.text}</pre>
        </div>
      ))}
    </section>
  );
}

/** How much each partition had to reduce, against the largest. */
function Skew({ partitions }: { partitions: Partition[] }) {
  if (partitions.length === 0) {
    return null;
  }
  const sizes = partitions.map((partition) => partition.counters["reduce_input_bytes"] ?? 0);
  const largest = Math.max(...sizes, 1);
  return (
    <section>
      <h3>Partitions</h3>
      <p className="quiet">The largest has {(largest / Math.max(mean(sizes), 1)).toFixed(1)} times the mean.</p>
      <ul className="skew">
        {partitions.map((partition, at) => (
          <li key={partition.partition}>
            <label className="stage">
              <span>{partition.partition}</span>
              <progress value={sizes[at] ?? 0} max={largest} />
              <span className="number">{bytes(sizes[at] ?? 0)}</span>
            </label>
          </li>
        ))}
      </ul>
    </section>
  );
}
