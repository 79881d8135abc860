import { expect, test } from "vitest";
import { slotOf as slotOfBytes } from "../src/slot";

const slotOf = (key: string): number => slotOfBytes(new TextEncoder().encode(key));

test("a key is in the slot that CLUSTER KEYSLOT says", () => {
  expect(slotOf("123456789")).toBe(12739);
  expect(slotOf("foo")).toBe(12182);
  expect(slotOf("")).toBe(0);
  expect(slotOf("{user1000}.following")).toBe(slotOf("{user1000}.followers"));
  expect(slotOf("foo{}{bar}")).not.toBe(slotOf("bar"));
  expect(slotOf("foo{{bar}}zap")).toBe(slotOf("{bar"));
});
