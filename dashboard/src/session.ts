// Who has logged in. Every request to the node takes its headers from here.
import { createContext } from "react";

export interface Login {
  user: string;
  password: string;
}

/** The header is sent even without a login, so that the node ignores any password that the browser adds. */
export function headersOf(login: Login | null): Record<string, string> {
  const bytes = new TextEncoder().encode(login ? `${login.user}:${login.password}` : ":");
  return { "x-kvorum-login": `Basic ${btoa(String.fromCharCode(...bytes))}` };
}

export const Session = createContext({
  login: null as Login | null,
  headers: headersOf(null),
  change: (_: Login | null) => {},
  logOut: () => {},
});
