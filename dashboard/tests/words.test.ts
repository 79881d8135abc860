import { expect, test } from "vitest";
import type { Overview } from "../src/api";
import { headline, journalLine, standing, summary } from "../src/words";
import { sampleOverview } from "./samples";

/** The sample, without its fault and its move. */
function sound(): Overview {
  const overview = structuredClone(sampleOverview);
  overview.settled = true;
  overview.moves = [];
  overview.orders = [];
  overview.faults = [];
  return overview;
}

test("a sound cluster has no troubles", () => {
  expect(summary(sound())).toBe("All is well");
  expect(headline(sound())).toBe("Everything is where it should be");
});

test("a dead node is named, and that its keys are served", () => {
  expect(headline(sampleOverview)).toBe("Node 3 down, all keys are served");
  expect(summary(sampleOverview)).toBe("Node 3 is down");
});

test("the worst fault makes the headline", () => {
  const summary = "NO PRIMARY for shard 2";
  const worst = { kind: "no_primary", severity: "critical", summary, details: [], nodes: [], remedy: "", steps: [] };
  expect(headline({ ...sampleOverview, faults: [worst, ...sampleOverview.faults] })).toBe("No primary for shard 2");
});

test("what moves is no trouble", () => {
  const overview = { ...sound(), settled: false, moves: sampleOverview.moves };
  expect(summary(overview)).toBe("All is well");
  expect(headline(overview)).toBe("64 slots on the move, all keys are served");
});

test("a replica stands where its primary last heard it", () => {
  const replica = { node: 2, role: "replica", answers: true, behind: 3, silent_ms: 20 };
  const led = { primary: 1 };
  expect(standing(replica, led)).toBe("in step");
  expect(standing({ ...replica, behind: 5000 }, led)).toBe("5,000 entries behind");
  expect(standing({ ...replica, silent_ms: 4000 }, led)).toBe("silent");
  expect(standing({ ...replica, answers: false }, led)).toBe("down");
  const untold = { ...replica, behind: null, silent_ms: null };
  expect(standing(untold, { primary: null })).toBe("no primary");
  expect(standing(untold, led)).toBe("replica");
});

test("a standby shows its lag, and a source the age of its journal", () => {
  const plain = { journal: null, standby: null, closed: false };
  expect(journalLine(plain)).toBe("");
  expect(journalLine({ ...plain, journal: { age_ms: 75_000 } })).toBe("Journal: last mark 1 min 15 s ago.");
  expect(journalLine({ ...plain, closed: true, standby: { from: "s3://b", lag_ms: 1240 } })).toBe(
    "Standby of s3://b: 1.2 s behind. Clients are refused.",
  );
});
