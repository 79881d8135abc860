// Keeping up with a node: its event stream, and pages that are asked for again and again.
import { useEffect, useState } from "react";
import { Refusal, ask, type Overview } from "./api";

/** A node sends an event twice a second. One that is silent for so long is lost. */
const SILENCE_MS = 2500;
/** How long until a stream that the node refused is asked for again. */
const RETRY_MS = 1000;

export interface Live {
  /** The last that was heard. */
  overview: Overview | null;
  /** Whether the node is silent, or has never answered. */
  lost: boolean;
}

/** The cluster, as the node behind this page sees it now. */
export function useOverview(): Live {
  const [live, setLive] = useState<Live>({ overview: null, lost: false });
  useEffect(() => {
    let stream: EventSource;
    let retry: number | undefined;
    let silence: number | undefined;
    const listen = () => {
      window.clearTimeout(silence);
      silence = window.setTimeout(lost, SILENCE_MS);
    };
    const lost = () => {
      setLive((last) => (last.lost ? last : { ...last, lost: true }));
      // A machine that is gone says nothing, and the browser would go on listening to it for a long time.
      window.clearTimeout(retry);
      stream.close();
      connect();
      listen();
    };
    const connect = () => {
      stream = new EventSource("/api/v1/events");
      stream.addEventListener("overview", (event) => {
        listen();
        setLive({ overview: JSON.parse(event.data) as Overview, lost: false });
      });
      stream.addEventListener("error", () => {
        // The browser tries again by itself, unless there was an answer that is no stream.
        if (stream.readyState === EventSource.CLOSED) {
          retry = window.setTimeout(connect, RETRY_MS);
        }
      });
    };
    listen();
    connect();
    return () => {
      stream.close();
      window.clearTimeout(retry);
      window.clearTimeout(silence);
    };
  }, []);
  return live;
}

export interface Asked<T> {
  /** The last answer. */
  answer: T | null;
  /** Why there is no newer one. */
  error: string | null;
}

/** What a new answer does where nothing else is wanted: it takes the place of the last. */
const replace = <T>(_: T | null, answer: T): T => answer;

/** A page of the node, asked for every so many milliseconds. `next` makes the path from the last answer, and
 * `join` puts the new one behind it. With another `next`, `join` or `headers`, everything begins anew. */
export function usePolled<T>(
  next: string | ((last: T | null) => string),
  everyMs: number,
  join: (last: T | null, answer: T) => T = replace,
  headers?: Record<string, string>,
): Asked<T> {
  const [asked, setAsked] = useState<Asked<T>>({ answer: null, error: null });
  useEffect(() => {
    const gone = new AbortController();
    let last: T | null = null;
    let timer: number | undefined;
    const once = async () => {
      try {
        const path = typeof next === "string" ? next : next(last);
        last = join(last, await ask<T>(path, gone.signal, headers));
        setAsked({ answer: last, error: null });
      } catch (error) {
        if (!gone.signal.aborted) {
          setAsked({ answer: last, error: reasonOf(error) });
        }
      }
      if (!gone.signal.aborted) {
        timer = window.setTimeout(once, everyMs);
      }
    };
    void once();
    return () => {
      gone.abort();
      window.clearTimeout(timer);
    };
  }, [next, everyMs, join, headers]);
  return asked;
}

/** Whether the same request may succeed once a fault is over. */
export function isTemporary(error: unknown): boolean {
  return !(error instanceof Refusal) || error.status === 503;
}

export function reasonOf(error: unknown): string {
  if (error instanceof Refusal && isTemporary(error)) {
    return `The cluster cannot answer now, and this page keeps trying. The node says: ${error.message}`;
  }
  // What browsers say when nobody answers differs, and helps nobody.
  return error instanceof TypeError || !(error instanceof Error)
    ? "The node does not answer."
    : error.message;
}
