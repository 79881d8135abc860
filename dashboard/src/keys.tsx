// The key browser. It only reads. The address says what it shows, so links and the Back button work.
import type { Key, Keys, Value } from "./api";
import { bytes, duration, some } from "./format";
import { Form, Guarded } from "./login";
import { Table } from "./table";

const DATABASES = 16;

/** The columns of each type of collection. */
const COLUMNS: Record<string, string[]> = {
  hash: ["Field", "Value"],
  list: ["Index", "Element"],
  set: ["Member"],
  zset: ["Member", "Score"],
  stream: ["ID", "Fields"],
  "MBbloom--": ["Property", "Value"],
};

const hashOf = (fields: Record<string, string>) => `#keys?${new URLSearchParams(fields)}`;

export function KeyLink({ database, of }: { database: number | string; of: Pick<Key, "key" | "hex"> }) {
  return (
    <a className="clamped" href={hashOf({ database: String(database), hex: of.hex })}>
      {of.key || "(the empty key)"}
    </a>
  );
}

export function KeysPage({ query }: { query: URLSearchParams }) {
  const database = query.get("database") ?? "0";
  const next = (cursor: string | null) =>
    cursor !== null && (
      <p className="caption">
        <a href={hashOf({ ...Object.fromEntries(query), cursor })}>Next page</a>
      </p>
    );
  return (
    <>
      <section className="lead">
        <h1>Keys</h1>
        <Form key={String(query)} button="Search" onSubmit={(fields) => (window.location.hash = hashOf(fields))}>
          <label>
            Database
            <select name="database" defaultValue={database}>
              {Array.from({ length: DATABASES }, (_, number) => (
                <option key={number}>{number}</option>
              ))}
            </select>
          </label>
          <label>
            Pattern
            <input name="pattern" defaultValue={query.get("pattern") ?? ""} placeholder="user:*" autoCapitalize="none" />
          </label>
        </Form>
      </section>
      {query.has("hex") ? (
        <Guarded<Value> path={`/api/v1/key?${query}`}>
          {(value) => (
            <section className="lead">
              <Contents value={value} />
              {next(value.next)}
            </section>
          )}
        </Guarded>
      ) : (
        <Guarded<Keys> path={`/api/v1/keys?${query}`}>
          {(page) => (
            <section>
              <Table
                rows={page.keys}
                empty={page.next === null ? "No key matches." : "No key matches so far."}
                columns={[
                  { title: "Key", style: "data", cell: (key) => <KeyLink database={database} of={key} /> },
                  { title: "Type", cell: (key) => key.type },
                  { title: "Size", style: "number", cell: sizeOf },
                  { title: "Expires", style: "number wide", cell: expiryOf },
                ]}
              />
              {next(page.next)}
            </section>
          )}
        </Guarded>
      )}
    </>
  );
}

function Contents({ value }: { value: Value }) {
  const titles = COLUMNS[value.type];
  const facts = [
    `${value.type} of ${some(value.length, titles ? "element" : "byte")}`,
    value.bytes !== null && `${sizeOf(value)} in memory`,
    (value.ttl_ms ?? -1) >= 0 && `expires ${expiryOf(value)}`,
  ];
  return (
    <>
      <h2 className="data">{value.key}</h2>
      <p className="quiet">{facts.filter(Boolean).join(" · ")}</p>
      {titles ? (
        <Table
          rows={value.rows}
          empty="This page has no elements."
          columns={titles.map((title, at) => ({ title, style: "data", cell: (row: string[]) => row[at] }))}
        />
      ) : (
        <pre>{value.rows[0]?.[0]}</pre>
      )}
    </>
  );
}

function sizeOf(key: Key): string {
  return key.bytes === null ? "" : bytes(key.bytes);
}

function expiryOf({ ttl_ms }: Key): string {
  if (ttl_ms === null) {
    return "";
  }
  return ttl_ms < 0 ? "never" : `in ${duration(ttl_ms)}`;
}
