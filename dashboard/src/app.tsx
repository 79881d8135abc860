// The frame around the pages: where one is, how the cluster does, and what to do when the node is gone.
import { useEffect, useState, type ReactNode } from "react";
import type { Overview } from "./api";
import { BenchmarksPage } from "./benchmarks";
import { ClusterPage } from "./cluster";
import { Failures } from "./failures";
import { moment } from "./format";
import { HealthPage } from "./health";
import { IndexesPage } from "./indexes";
import { JobsPage } from "./jobs";
import { KeysPage } from "./keys";
import { useOverview, type Live } from "./live";
import { LoadPage } from "./load";
import { Denied, LogOut, WithSession } from "./login";
import { SlotsPage } from "./slots";
import { SlowLogPage, TopPage } from "./top";
import { TrafficPage } from "./traffic";
import { summary } from "./words";

const PAGES = [
  { name: "cluster", title: "Cluster" },
  { name: "health", title: "Health" },
  { name: "traffic", title: "Traffic" },
  { name: "load", title: "Load" },
  { name: "slots", title: "Slots" },
  { name: "keys", title: "Keys" },
  { name: "top", title: "Top keys" },
  { name: "indexes", title: "Indexes" },
  { name: "slowlog", title: "Slow log" },
  { name: "jobs", title: "Jobs" },
  { name: "benchmarks", title: "Benchmarks" },
] as const;

type PageName = (typeof PAGES)[number]["name"];

/** The page and its parameters, from an address such as `#keys?database=1`. */
function usePage(): [PageName, URLSearchParams] {
  const [hash, setHash] = useState(window.location.hash);
  useEffect(() => {
    const follow = () => setHash(window.location.hash);
    window.addEventListener("hashchange", follow);
    return () => window.removeEventListener("hashchange", follow);
  }, []);
  const [name = ""] = hash.split("?");
  const page = PAGES.find((page) => `#${page.name}` === name)?.name ?? "cluster";
  return [page, new URLSearchParams(hash.slice(name.length))];
}

export function App() {
  return (
    <WithSession>
      <Frame />
    </WithSession>
  );
}

function Frame() {
  const [page, query] = usePage();
  const live = useOverview();
  const title = PAGES.find((known) => known.name === page)?.title ?? "";
  const health = healthOf(live);
  useEffect(() => {
    document.title = `${title} · kvorum: ${health.text}`;
  }, [title, health.text]);
  return (
    <>
      <header className="bar">
        <a className="brand" href="#cluster" aria-label="kvorum, to the cluster">
          <img src="/icon.svg" alt="" width="24" height="24" />
          kvorum
        </a>
        <nav aria-label="Pages">
          {PAGES.map(({ name, title }) => (
            <a key={name} href={`#${name}`} aria-current={name === page ? "page" : undefined}>
              {title}
            </a>
          ))}
        </nav>
        <p className={`health ${health.mood}`} role="status">
          {health.text}
        </p>
      </header>
      {live.lost && <Lost overview={live.overview} />}
      <main className={live.lost ? "stale" : undefined}>
        <LogOut />
        <Failures key={page}>
          {live.denial ? <Denied reason={live.denial} /> : <Page name={page} query={query} live={live} />}
        </Failures>
      </main>
      <footer>
        {live.overview && (
          <>
            kvorum {live.overview.version}
            {live.overview.cluster && <> · cluster {live.overview.cluster}</>}
            {live.overview.node !== null && <> · seen from node {live.overview.node}</>} ·{" "}
          </>
        )}
        <a href="/licences.md">licences</a>
      </footer>
    </>
  );
}

function healthOf({ overview, lost, denial }: Live): { text: string; mood: "good" | "warning" | "bad" | "unknown" } {
  if (lost) {
    return { text: "Connection lost", mood: "bad" };
  }
  if (!overview) {
    return { text: denial ? "Not logged in" : "Connecting", mood: "unknown" };
  }
  if (overview.state !== "started") {
    return { text: "Not a cluster yet", mood: "unknown" };
  }
  const [worst] = overview.faults;
  const mood = worst?.severity === "critical" ? "bad" : "warning";
  return { text: summary(overview), mood: worst ? mood : "good" };
}

/** The node behind this page is silent. The others show the same. */
function Lost({ overview }: { overview: Overview | null }) {
  const others = (overview?.nodes ?? []).filter((node) => node.node !== overview?.node && node.answers);
  return (
    <aside className="lost" role="alert">
      <p>
        <strong>{window.location.host} does not answer.</strong>{" "}
        {overview ? `What you see is from ${moment(overview.at_ms)}.` : "Nothing is known of the cluster yet."} This
        page keeps trying.
      </p>
      {others.length > 0 && (
        <p>
          Other nodes show the same cluster:{" "}
          {others.map((node) => (
            <a key={node.node} href={`//${node.http}/${window.location.hash}`}>
              node {node.node}
            </a>
          ))}
        </p>
      )}
    </aside>
  );
}

function Page({ name, query, live }: { name: PageName; query: URLSearchParams; live: Live }): ReactNode {
  switch (name) {
    case "health":
      return <WithOverview live={live} page={HealthPage} />;
    case "load":
      return <WithOverview live={live} page={LoadPage} />;
    case "keys":
      return <KeysPage query={query} overview={live.overview} />;
    case "indexes":
      return <IndexesPage />;
    case "top":
      return <TopPage query={query} />;
    case "slowlog":
      return <SlowLogPage />;
    case "traffic":
      return <TrafficPage />;
    case "jobs":
      return <JobsPage nodes={live.overview?.nodes ?? []} />;
    case "benchmarks":
      return <BenchmarksPage dir={live.overview?.benchmarks_dir} />;
    case "cluster":
    case "slots":
      return <WithOverview live={live} page={name === "slots" ? SlotsPage : ClusterPage} />;
  }
}

type PageOfOverview = (props: { overview: Overview; lost: boolean }) => ReactNode;

/** A page that needs to know the cluster, or why there is none to show. */
function WithOverview({ live, page: Known }: { live: Live; page: PageOfOverview }) {
  const { overview } = live;
  if (!overview) {
    return live.lost ? null : <p className="quiet">Asking the node.</p>;
  }
  if (overview.state === "uninitialised" || overview.state === "prepared") {
    return (
      <section className="empty">
        <h1>This node belongs to no cluster yet</h1>
        <p>Make one of this node and others, once:</p>
        <pre>kvorum ctl init --nodes {window.location.host},…</pre>
      </section>
    );
  }
  if (overview.shards.length === 0) {
    return (
      <section className="empty">
        <h1>The node is starting</h1>
        <p>It loads its data, and has not heard of the shard manager yet.</p>
      </section>
    );
  }
  return <Known overview={overview} lost={live.lost} />;
}
