// Bull: jobs that are done at once and later.
'use strict';

const assert = require('node:assert');
const Queue = require('bull');

async function main() {
  const queue = new Queue('jobs', { redis: { port: Number(process.argv[2]) } });
  queue.process(2, async (job) => 2 * job.data.number);
  const done = async (number) => (await queue.add({ number }, { delay: 100 * (number % 2) })).finished();
  assert.deepStrictEqual(await Promise.all([1, 2, 3, 4].map(done)), [2, 4, 6, 8]);
  assert.strictEqual((await queue.getJobCounts()).completed, 4);
  await queue.obliterate();
  await queue.close();
  console.log('done');
}

setTimeout(() => assert.fail('the jobs are not done'), 120000).unref();
main().catch((error) => {
  console.error(error);
  process.exit(1);
});
