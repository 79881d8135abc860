// Keys and values as text, and back.
//
// Printable text shows exactly as it is. Anything else shows in double quotes with escapes, as in redis-cli, and so
// does text that could be taken for that form. So a copied name always stands for one key.

const ESCAPE = /\\(x[0-9a-f]{2}|u\{[0-9a-f]{1,6}\}|.)/gis;
const CONTROLS: Record<string, string> = { n: "\n", r: "\r", t: "\t", "0": "\0" };

export function isQuoted(text: string): boolean {
  return /^".*"$/s.test(text);
}

/** How a page shows a text that the node has escaped. */
export function textOf(escaped: string): string {
  const isPrintable = !escaped.replaceAll("\\\\", "").includes("\\");
  return isPrintable && !isQuoted(escaped) ? escaped.replaceAll("\\\\", "\\") : quoted(escaped);
}

/** Like `textOf`, but also quotes a name that is empty or has a space at an end, which nobody would see. */
export function keyTextOf(escaped: string): string {
  return /^$|^ | $/.test(escaped) ? quoted(escaped) : textOf(escaped);
}

function quoted(escaped: string): string {
  return `"${escaped.replaceAll('"', '\\"')}"`;
}

/** The bytes of a key that a user has typed, or copied from a page. */
export function bytesOf(text: string): Uint8Array {
  const encode = (part: string) => [...new TextEncoder().encode(part)];
  const unescape = (escape: string) => {
    const number = parseInt(escape.replace(/^(x|u\{)/i, ""), 16);
    if (escape.length === 1 || number > 0x10ffff) {
      return encode(CONTROLS[escape] ?? escape);
    }
    return /^x/i.test(escape) ? [number] : encode(String.fromCodePoint(number));
  };
  // Every second part is an escape.
  const parts = isQuoted(text) ? text.slice(1, -1).split(ESCAPE) : [text];
  return Uint8Array.from(parts.flatMap((part, at) => (at % 2 === 0 ? encode(part) : unescape(part))));
}

export function hexOf(bytes: Uint8Array): string {
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
}

export function bytesOfHex(hex: string): Uint8Array {
  return Uint8Array.from(hex.match(/../g) ?? [], (digits) => parseInt(digits, 16));
}

/** Whether a name ends with the note with which the node abridges a long one. */
export function isAbridged(text: string): boolean {
  return /\.\.\. \([\d,]+ more bytes?\)"?$/.test(text);
}

/** A word for a shell. */
export function shellWord(word: string): string {
  return /^[\w./:=,+@%-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;
}
