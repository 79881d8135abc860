// Keeping up with a node: its event stream, and pages that are asked for again and again.
import { useContext, useEffect, useState } from "react";
import { Refusal, ask, request, type Overview } from "./api";
import { Session } from "./session";

/** A node sends an event twice a second. One that is silent for so long is lost. */
const SILENCE_MS = 2500;
/** How long until a stream that has failed is asked for again. */
const RETRY_MS = 1000;

export interface Live {
  /** The last that was heard. */
  overview: Overview | null;
  /** Whether the node is silent, or has never answered. */
  lost: boolean;
  /** Why the node shows this user nothing. */
  denial?: string;
}

/** Calls `receive` with the data of each event, until the stream ends. `EventSource` cannot send a login. */
async function readEvents(stream: Response, receive: (data: string) => void) {
  const reader = stream.body!.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    const lines = (rest + chunk.value).split("\n");
    rest = lines.pop() ?? "";
    for (const line of lines.filter((line) => line.startsWith("data:"))) {
      receive(line.slice("data:".length));
    }
  }
}

/** The cluster, as the node behind this page sees it now. */
export function useOverview(): Live {
  const [live, setLive] = useState<Live>({ overview: null, lost: false });
  const { headers } = useContext(Session);
  useEffect(() => {
    let stream = new AbortController();
    let retry: number | undefined;
    let silence: number | undefined;
    const listen = () => {
      window.clearTimeout(silence);
      silence = window.setTimeout(lost, SILENCE_MS);
    };
    const lost = () => {
      setLive((last) => (last.lost ? last : { ...last, lost: true }));
      // A machine that is gone says nothing, and the browser would go on listening to it for a long time.
      void connect();
      listen();
    };
    const close = () => {
      stream.abort();
      window.clearTimeout(retry);
    };
    const connect = async () => {
      close();
      const { signal } = (stream = new AbortController());
      try {
        await readEvents(await request("/api/v1/events", signal, headers), (data) => {
          listen();
          setLive({ overview: JSON.parse(data) as Overview, lost: false });
        });
      } catch (error) {
        if (isDenied(error) && !signal.aborted) {
          listen();
          setLive({ overview: null, lost: false, denial: error.message });
        }
      }
      if (!signal.aborted) {
        retry = window.setTimeout(connect, RETRY_MS);
      }
    };
    listen();
    void connect();
    return () => {
      close();
      window.clearTimeout(silence);
    };
  }, [headers]);
  return live;
}

export interface Asked<T> {
  /** The last answer. */
  answer: T | null;
  /** Why there is no newer one. */
  error: string | null;
  /** Whether the node shows this user nothing. */
  denied?: boolean;
}

/** What a new answer does where nothing else is wanted: it takes the place of the last. */
const replace = <T>(_: T | null, answer: T): T => answer;

/** A page of the node, asked for every so many milliseconds. `next` makes the path from the last answer, and
 * `join` puts the new one behind it. With another `next` or `join`, everything begins anew. */
export function usePolled<T>(
  next: string | ((last: T | null) => string),
  everyMs: number,
  join: (last: T | null, answer: T) => T = replace,
): Asked<T> {
  const { headers } = useContext(Session);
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
          last = isDenied(error) ? null : last;
          setAsked({ answer: last, error: reasonOf(error), denied: isDenied(error) });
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

/** Whether the request needs another login. */
export function isDenied(error: unknown): error is Refusal {
  return error instanceof Refusal && [401, 403].includes(error.status);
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
