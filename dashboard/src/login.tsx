// The one login of all pages. The password stays in this tab's memory, and a reload forgets it.
import { Fragment, useContext, useEffect, useMemo, useState, type ReactNode } from "react";
import { ask, request } from "./api";
import { isDenied, isTemporary, reasonOf } from "./live";
import { Session, headersOf, type Login } from "./session";

/** The pause before a page asks again after the node or the cluster could not answer. */
const RETRY_MS = 3000;
const LOGIN_TIMEOUT_MS = 10_000;

/** Gives its children the login. When that changes they begin anew, so nothing stays of the former user's view. */
export function WithSession({ children }: { children: ReactNode }) {
  const [{ login, number }, setState] = useState<{ login: Login | null; number: number }>({ login: null, number: 0 });
  const [logouts] = useState(() => new BroadcastChannel("logout"));
  const session = useMemo(() => {
    const change = (next: Login | null) => setState((last) => ({ login: next, number: last.number + 1 }));
    const logOut = () => {
      change(null);
      logouts.postMessage(null);
    };
    return { login, headers: headersOf(login), change, logOut };
  }, [login, logouts]);
  // A logout also ends the logins of this node's other tabs.
  useEffect(() => {
    logouts.onmessage = () => session.change(null);
  }, [logouts, session]);
  return (
    <Session value={session}>
      <Fragment key={number}>{children}</Fragment>
    </Session>
  );
}

export function LogOut() {
  const { login, logOut } = useContext(Session);
  return (
    login && (
      <p className="controls session">
        <button onClick={logOut}>Log out {login.user}</button>
      </p>
    )
  );
}

/** The node's reason for refusing a request, and the form for another login. */
export function Denied({ reason }: { reason: string }) {
  const { login } = useContext(Session);
  return (
    <section className="empty">
      <p role="alert">
        {login && <strong>Refused for {login.user}. </strong>}
        {reason}
      </p>
      <LogIn />
    </section>
  );
}

/** Asks for a path in the user's name. Shows the answer, or why there is none. */
export function Guarded<T>({ path, children }: { path: string; children: (answer: T) => ReactNode }) {
  const { headers } = useContext(Session);
  const [round, setRound] = useState(0);
  const [outcome, setOutcome] = useState<{ path: string; answer?: T; error?: unknown } | null>(null);
  useEffect(() => {
    const gone = new AbortController();
    let retry: number | undefined;
    const once = () =>
      ask<T>(path, gone.signal, headers).then(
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
  }, [path, headers, round]);
  if (outcome?.path !== path) {
    return <p className="quiet">Asking the cluster.</p>;
  }
  const { answer, error } = outcome;
  if (isDenied(error)) {
    return <Denied reason={error.message} />;
  }
  return (
    <>
      {answer === undefined ? <p role="alert">{reasonOf(error)}</p> : children(answer)}
      <p className="controls">
        <button onClick={() => setRound(round + 1)}>Refresh</button>
      </p>
    </>
  );
}

export function LogIn() {
  const { change } = useContext(Session);
  const [refusal, setRefusal] = useState("");
  const tryLogin = async (login: Login) => {
    setRefusal("");
    try {
      await request("/api/v1/login", AbortSignal.timeout(LOGIN_TIMEOUT_MS), headersOf(login));
      change(login);
    } catch (error) {
      setRefusal(isDenied(error) ? error.message : "The node cannot check the login now. Try again.");
    }
  };
  return (
    <Form
      button="Log in"
      refusal={refusal}
      onSubmit={({ user, password = "" }) => void tryLogin({ user: user || "default", password })}
    >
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
  /** Why the last input was refused. */
  refusal?: string;
  onSubmit: (fields: Record<string, string>) => void;
  children: ReactNode;
}

/** A row of text fields that stays on the page. */
export function Form({ button, refusal, onSubmit, children }: FormProps) {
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
      {refusal && (
        <p className="refusal" role="alert">
          {refusal}
        </p>
      )}
    </form>
  );
}
