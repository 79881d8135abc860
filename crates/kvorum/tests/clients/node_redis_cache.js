// node-redis with its cache on: reads come from the cache, and follow the writes of another client.

const assert = require("node:assert");
const readline = require("node:readline");
const { setTimeout: sleep } = require("node:timers/promises");
const { BasicClientSideCache, createClient } = require("redis");

const keys = Array.from({ length: 60 }, (_, number) => `key:${number}`);
const connect = (port, options) => createClient({ url: `redis://127.0.0.1:${port}`, ...options }).connect();

async function main() {
  const cache = new BasicClientSideCache();
  const reader = await connect(process.argv[2], { RESP: 3, clientSideCache: cache });
  const writer = await connect(process.argv[3]);
  const answers = readline.createInterface({ input: process.stdin })[Symbol.asyncIterator]();
  const readsFromCache = async (value) => {
    const before = cache.stats().hitCount;
    const values = await Promise.all(keys.map((key) => reader.get(key)));
    return values.every((read) => read === value) && cache.stats().hitCount === before + keys.length;
  };
  for (let version = 0; ; version++) {
    await Promise.all(keys.map((key) => writer.set(key, `${version}`)));
    const deadline = Date.now() + 60_000;
    while (!(await readsFromCache(`${version}`))) {
      assert(Date.now() < deadline, `the cache lacks version ${version}`);
      await sleep(20);
    }
    console.log("cached");
    if ((await answers.next()).value === "enough") break;
  }
  console.log("done");
  process.exit(0);
}

main();
