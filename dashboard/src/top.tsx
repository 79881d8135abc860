// What is hot, what is large, and what is slow.
import type { SlowRequest, Top } from "./api";
import { bytes, count, latency, moment, some } from "./format";
import { KeyLink } from "./keys";
import { Guarded } from "./login";
import { Table } from "./table";
import { isQuoted, keyTextOf, textOf } from "./text";

const KEY = {
  title: "Key",
  style: "data first",
  cell: (row: { database: number; key: string; hex: string }) => <KeyLink database={row.database} of={row} />,
};
const DATABASE = { title: "DB", style: "number", cell: (row: { database: number }) => row.database };
const SIZE = { title: "Size", style: "number", cell: (row: { bytes: number }) => bytes(row.bytes) };

export function TopPage({ query }: { query: URLSearchParams }) {
  const prefix = query.get("prefix") ?? "";
  return (
    <>
      <section className="lead">
        <h1>Top keys</h1>
        <p className="quiet">The whole cluster. Requests are estimated from samples.</p>
        {prefix !== "" && (
          <p>
            Only keys that begin with <span className="data">{prefix}</span> · <a href="#top">all keys</a>
          </p>
        )}
      </section>
      <Guarded<Top> path={`/api/v1/top?${query}`}>{(top) => <Lists top={top} prefix={prefix} />}</Guarded>
    </>
  );
}

function Lists({ top, prefix }: { top: Top; prefix: string }) {
  return (
    <>
      {top.gaps.map((gap) => (
        <p key={gap} className="fault warning">
          {gap}
        </p>
      ))}
      <div className="halves">
        <section>
          <h2>Hottest keys of the last minute</h2>
          <Table
            rows={top.hottest}
            empty="No key stands out."
            columns={[KEY, DATABASE, { title: "Requests", style: "number", cell: (row) => count(row.requests) }]}
          />
        </section>
        <section>
          <h2>Largest keys</h2>
          <Table
            rows={top.largest}
            empty="There are no keys."
            columns={[KEY, { title: "Type", style: "wide", cell: (row) => row.type_label }, DATABASE, SIZE]}
          />
          <p className="caption quiet">
            {count(top.examined)} of {some(top.keys, "key")} examined
          </p>
        </section>
      </div>
      <section>
        <h2>Memory by prefix</h2>
        <Table
          rows={top.prefixes}
          empty="There are no keys."
          columns={[
            { title: "Prefix", style: "data", cell: (row) => <PrefixLink prefix={row.prefix} within={prefix} /> },
            { title: "Share", style: "wide", cell: (row) => <progress aria-label="Share" value={row.bytes / top.bytes} /> },
            DATABASE,
            { title: "Keys", style: "number", cell: (row) => count(row.keys) },
            SIZE,
          ]}
        />
      </section>
    </>
  );
}

function PrefixLink({ prefix, within }: { prefix: string; within: string }) {
  const text = textOf(prefix);
  if (text === within) {
    return "(other keys)";
  }
  // A text in quotes is not the prefix itself.
  const shown = keyTextOf(prefix);
  return isQuoted(text) ? shown : <a href={`#top?${new URLSearchParams({ prefix: text })}`}>{shown}</a>;
}

export function SlowLogPage() {
  return (
    <>
      <section className="lead">
        <h1>Slow log</h1>
        <p className="quiet">The newest requests that took longer than slowlog-log-slower-than, at all nodes and routers.</p>
      </section>
      <Guarded<SlowRequest[]> path="/api/v1/slowlog">
        {(requests) => (
          <section>
            <Table
              rows={requests}
              empty="No request was slow."
              columns={[
                { title: "When", cell: (row) => moment(row.at_ms) },
                { title: "Request", style: "data first", cell: (row) => row.arguments.map(textOf).join(" ") },
                { title: "Client", style: "data wide", cell: (row) => `${row.client} ${row.client_name}` },
                { title: "Took", style: "number", cell: (row) => latency(row.took_us) },
              ]}
            />
          </section>
        )}
      </Guarded>
    </>
  );
}
