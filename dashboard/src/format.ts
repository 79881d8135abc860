// Numbers for readers.

const whole = new Intl.NumberFormat("en-US", { maximumFractionDigits: 0 });
const short = new Intl.NumberFormat("en-US", { notation: "compact", maximumSignificantDigits: 3 });

/** 16,384 */
export function count(value: number): string {
  return whole.format(value);
}

/** 43.3K */
export function compact(value: number): string {
  return value < 10_000 ? whole.format(value) : short.format(value);
}

/** 4.5K, for the side of a chart. */
export function brief(value: number): string {
  return short.format(value);
}

export function mean(values: number[]): number {
  return values.reduce((sum, value) => sum + value, 0) / Math.max(values.length, 1);
}

/** `1 node`, `3 nodes`. */
export function some(value: number, one: string, many = `${one}s`): string {
  return `${count(value)} ${value === 1 ? one : many}`;
}

/** 2.9 MB */
export function bytes(value: number): string {
  const units = ["bytes", "kB", "MB", "GB", "TB"];
  let unit = 0;
  while (value >= 1000 && unit < units.length - 1) {
    value /= 1000;
    unit += 1;
  }
  if (unit === 0) {
    return some(Math.round(value), "byte");
  }
  const digits = value < 10 ? value.toFixed(1) : Math.round(value).toString();
  return `${digits} ${units[unit]}`;
}

/** The two largest units: `3 h 12 min`. */
export function duration(ms: number): string {
  const seconds = Math.floor(ms / 1000);
  const parts: [number, string][] = [
    [Math.floor(seconds / 86_400), "d"],
    [Math.floor(seconds / 3600) % 24, "h"],
    [Math.floor(seconds / 60) % 60, "min"],
    [seconds % 60, "s"],
  ];
  const first = parts.findIndex(([value]) => value > 0);
  if (first < 0) {
    return "0 s";
  }
  const shown = parts.slice(first, first + 2).filter(([value]) => value > 0);
  return shown.map(([value, unit]) => `${value} ${unit}`).join(" ");
}

/** 0.35 ms, 12 ms, 1.2 s */
export function latency(us: number): string {
  if (us >= 1_000_000) {
    return `${(us / 1_000_000).toPrecision(2)} s`;
  }
  const ms = us / 1000;
  return `${ms >= 10 ? Math.round(ms) : Number(ms.toPrecision(2))} ms`;
}

/** `1, 2 and 3` */
export function list(words: readonly (string | number)[]): string {
  const all = words.map(String);
  const last = all.pop() ?? "";
  return all.length === 0 ? last : `${all.join(", ")} and ${last}`;
}

const dayAndTime = new Intl.DateTimeFormat("en-GB", {
  day: "numeric",
  month: "short",
  hour: "2-digit",
  minute: "2-digit",
  second: "2-digit",
});

/** 17 Dec, 19:33:20 */
export function moment(ms: number): string {
  return dayAndTime.format(ms);
}
