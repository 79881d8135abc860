// The key browser. It only reads. The address says what it shows, so links and the Back button work.
import { useState } from "react";
import type { Key, Keys, Overview, Value } from "./api";
import { bytes, duration, some } from "./format";
import { Form, Guarded } from "./login";
import { slotIn } from "./ranges";
import { locationOf } from "./slots";
import { Table } from "./table";
import { bytesOf, bytesOfHex, hexOf, keyTextOf, textOf } from "./text";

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
      {keyTextOf(of.key)}
    </a>
  );
}

/** The query for a page of keys. A user may paste a name as the pattern, so that very key is wanted too. */
function searchOf(query: URLSearchParams): URLSearchParams {
  const [search, text] = [new URLSearchParams(query), query.get("pattern") ?? ""];
  if (text !== "") {
    // A backslash stands for itself, also if it is doubled as Redis wants it.
    search.set("pattern", text.replace(/\\\\?/g, "\\\\"));
    search.set("hex", hexOf(bytesOf(text)));
  }
  return search;
}

export function KeysPage({ query, overview }: { query: URLSearchParams; overview: Overview | null }) {
  const database = query.get("database") ?? "0";
  // The same search again leaves the address as it is, and must ask the cluster all the same.
  const [searches, setSearches] = useState(0);
  const search = (fields: Record<string, string>) => {
    if (window.location.hash === hashOf(fields)) {
      setSearches(searches + 1);
    }
    window.location.hash = hashOf(fields);
  };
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
        <Form key={String(query)} button="Search" onSubmit={search}>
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
              <Contents value={value} database={Number(database)} overview={overview} />
              {next(value.next)}
            </section>
          )}
        </Guarded>
      ) : (
        <Guarded<Keys> key={searches} path={`/api/v1/keys?${searchOf(query)}`}>
          {(page) => (
            <section>
              <Table
                rows={page.keys}
                empty={page.next === null ? "No key matches." : "No key matches so far."}
                columns={[
                  { title: "Key", style: "data", cell: (key) => <KeyLink database={database} of={key} /> },
                  { title: "Type", cell: (key) => key.type_label },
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

function Contents({ value, database, overview }: { value: Value; database: number; overview: Overview | null }) {
  const slot = overview && slotIn(overview, database, bytesOfHex(value.hex));
  const text = value.rows[0]?.[0] ?? "";
  const titles = COLUMNS[value.type];
  const facts = [
    `${value.type_label} of ${some(value.length, titles ? "element" : "byte")}`,
    value.bytes !== null && `${sizeOf(value)} in memory`,
    (value.ttl_ms ?? -1) >= 0 && `expires ${expiryOf(value)}`,
  ];
  return (
    <>
      <h2 className="data">{keyTextOf(value.key)}</h2>
      <p className="quiet">{facts.filter(Boolean).join(" · ")}</p>
      {overview && (
        <p className="quiet">
          {slot === null ? "Only a user who may read all keys sees where this key is." : locationOf(overview, slot)}
        </p>
      )}
      {titles ? (
        <Table
          rows={value.rows}
          empty="This page has no elements."
          columns={titles.map((title, at) => ({ title, style: "data", cell: (row: string[]) => cellOf(row[at]) }))}
        />
      ) : (
        // The node sends a JSON document unescaped.
        <pre>{value.type === "string" ? textOf(text) : text}</pre>
      )}
    </>
  );
}

/** A cell has a line for each field of a stream's entry. */
function cellOf(lines = ""): string {
  return lines.split("\n").map(textOf).join("\n");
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
