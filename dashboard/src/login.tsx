// Answers that need a login. The password stays in this page's memory, and a reload forgets it.
import { createContext, useContext, useEffect, useMemo, useState, type ReactNode } from "react";
import { Refusal, ask } from "./api";
import { isTemporary, reasonOf } from "./live";

/** The pause before a page asks again after the node or the cluster could not answer. */
const RETRY_MS = 3000;

interface Login {
  user: string;
  password: string;
}

const Session = createContext<[Login | null, (login: Login | null) => void]>([null, () => {}]);

export function WithSession({ children }: { children: ReactNode }) {
  return <Session value={useState<Login | null>(null)}>{children}</Session>;
}

function headersOf(login: Login | null): Record<string, string> {
  // The node then refuses without a challenge, for which the browser would open a form of its own.
  const headers = { "x-requested-with": "dashboard" };
  if (login === null) {
    return headers;
  }
  const bytes = new TextEncoder().encode(`${login.user}:${login.password}`);
  return { ...headers, authorization: `Basic ${btoa(String.fromCharCode(...bytes))}` };
}

/** The headers of a request in the user's name. */
export function useHeaders(): Record<string, string> {
  const [login] = useContext(Session);
  return useMemo(() => headersOf(login), [login]);
}

/** Asks for a path in the user's name. Shows the answer, or why there is none. */
export function Guarded<T>({ path, children }: { path: string; children: (answer: T) => ReactNode }) {
  const [login, setLogin] = useContext(Session);
  const [round, setRound] = useState(0);
  const [outcome, setOutcome] = useState<{ path: string; answer?: T; error?: unknown } | null>(null);
  useEffect(() => {
    const gone = new AbortController();
    let retry: number | undefined;
    const once = () =>
      ask<T>(path, gone.signal, headersOf(login)).then(
        (answer) => setOutcome({ path, answer }),
        (error: unknown) => {
          if (!gone.signal.aborted) {
            setOutcome({ path, error });
            retry = isTemporary(error) ? window.setTimeout(once, RETRY_MS) : undefined;
          }
        },
      );
    setOutcome(null);
    void once();
    return () => {
      gone.abort();
      window.clearTimeout(retry);
    };
  }, [path, login, round]);
  if (outcome?.path !== path) {
    return <p className="quiet">Asking the cluster.</p>;
  }
  const { answer, error } = outcome;
  const logOut = login && <button onClick={() => setLogin(null)}>Log out {login.user}</button>;
  if (error instanceof Refusal && [401, 403].includes(error.status)) {
    return (
      <section className="empty">
        <p role="alert">
          {login && <strong>Refused for {login.user}. </strong>}
          {error.message}
        </p>
        <LogIn />
        <p>{logOut}</p>
      </section>
    );
  }
  return (
    <>
      {answer === undefined ? <p role="alert">{reasonOf(error)}</p> : children(answer)}
      <p className="controls">
        <button onClick={() => setRound(round + 1)}>Refresh</button>
        {logOut}
      </p>
    </>
  );
}

export function LogIn() {
  const [, setLogin] = useContext(Session);
  return (
    <Form button="Log in" onSubmit={({ user, password = "" }) => setLogin({ user: user || "default", password })}>
      <label>
        User <input name="user" placeholder="default" autoComplete="username" autoCapitalize="none" />
      </label>
      <label>
        Password <input name="password" type="password" autoComplete="current-password" />
      </label>
    </Form>
  );
}

interface FormProps {
  button: string;
  onSubmit: (fields: Record<string, string>) => void;
  children: ReactNode;
}

/** A row of text fields that stays on the page. */
export function Form({ button, onSubmit, children }: FormProps) {
  return (
    <form
      className="controls"
      onSubmit={(event) => {
        event.preventDefault();
        onSubmit(Object.fromEntries(new FormData(event.currentTarget)) as Record<string, string>);
      }}
    >
      {children}
      <button>{button}</button>
    </form>
  );
}
