// A busy BullMQ worker at each port, until the test has had enough. Every job must run exactly once.
const assert = require("node:assert");
const readline = require("node:readline/promises");
const { setTimeout: sleep } = require("node:timers/promises");
const { Queue, Worker } = require("bullmq");

const places = process.argv.slice(2).map((port) => ({ connection: { host: "127.0.0.1", port: Number(port) } }));
const done = [];
const errors = [];
let enough = false;

async function produce(queue) {
  let count = 0;
  while (!enough) await (count < done.length + 50 ? queue.add("job", { number: count++ }) : sleep(5));
  return count;
}

async function awaitJobs(count) {
  for (const end = Date.now() + 120_000; done.length < count; await sleep(50)) {
    assert.deepStrictEqual(errors, []);
    assert(Date.now() < end, `${done.length} jobs of ${count}`);
  }
}

(async () => {
  const queue = new Queue("busy", places[0]);
  for (const place of places) {
    new Worker("busy", async (job) => done.push(job.data.number), place).on("error", (error) => errors.push(error));
  }
  const produced = produce(queue);
  const test = readline.createInterface({ input: process.stdin, output: process.stdout });
  await awaitJobs(60);
  assert.strictEqual((await queue.getWorkers()).length, places.length);
  while ((await test.question("progress\n")) === "again") await awaitJobs(done.length + 60);
  enough = true;
  await awaitJobs(await produced);
  assert.deepStrictEqual(done.sort((one, other) => one - other), [...Array(await produced).keys()]);
  console.log("done");
  process.exit(0);
})();
