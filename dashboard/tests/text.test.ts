import { expect, test } from "vitest";
import { bytesOf, hexOf, keyTextOf, shellWord } from "../src/text";

test.each([
  // As the node escapes a key, as a page shows it, and its bytes.
  [String.raw`A\\n:1`, String.raw`A\n:1`, "415c6e3a31"],
  [String.raw`\\\\s`, String.raw`\\s`, "5c5c73"],
  [String.raw`A\n:1`, String.raw`"A\n:1"`, "410a3a31"],
  [String.raw`\\\xff\0\u{1b}é`, String.raw`"\\\xff\0\u{1b}é"`, "5cff001bc3a9"],
  ['"a"', String.raw`"\"a\""`, "226122"],
  ['a"b', 'a"b', "612262"],
  ['"', '"', "22"],
  ["a ", '"a "', "6120"],
  ["", '""', ""],
])("the name %s can be copied", (escaped, shown, hex) => {
  expect(keyTextOf(escaped)).toBe(shown);
  expect(hexOf(bytesOf(shown))).toBe(hex);
});

test("a word is quoted where a shell would change it", () => {
  expect(["/a/b-1", "it's $HOME"].map(shellWord)).toEqual(["/a/b-1", String.raw`'it'\''s $HOME'`]);
});
