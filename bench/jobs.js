// Adds jobs to a BullMQ queue one after the other, then has one worker do them. Prints both rates.
// Arguments: port, name of the queue, jobs, concurrency.
const { Queue, Worker } = require("bullmq");

const [port, name, jobs, concurrency] = process.argv.slice(2);
const connection = { host: "127.0.0.1", port: Number(port) };

async function rate(work) {
  const begin = performance.now();
  await work();
  return (1000 * jobs) / (performance.now() - begin);
}

async function add(queue) {
  for (let number = 0; number < jobs; number++) await queue.add("job", { number }, { removeOnComplete: true });
}

function work(resolve, reject) {
  let done = 0;
  const worker = new Worker(name, async () => {}, { connection, concurrency: Number(concurrency) });
  worker.on("error", reject).on("completed", () => ++done === Number(jobs) && resolve());
}

(async () => {
  const queue = new Queue(name, { connection });
  await queue.waitUntilReady();
  console.log(await rate(() => add(queue)), await rate(() => new Promise(work)));
  process.exit(0);
})();
