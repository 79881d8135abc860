// The hash function: which of the 16384 slots a key is in. The same as CLUSTER KEYSLOT.

export const SLOTS = 16384;

/** CRC16 of the key, or of what stands between its first braces, if that is something; modulo 16384. */
export function slotOf(bytes: Uint8Array): number {
  const open = bytes.indexOf(0x7b);
  const close = open < 0 ? -1 : bytes.indexOf(0x7d, open + 1);
  const hashed = close > open + 1 ? bytes.subarray(open + 1, close) : bytes;
  let crc = 0;
  for (const byte of hashed) {
    crc ^= byte << 8;
    for (let bit = 0; bit < 8; bit += 1) {
      crc = crc & 0x8000 ? ((crc << 1) ^ 0x1021) & 0xffff : (crc << 1) & 0xffff;
    }
  }
  return crc % SLOTS;
}
