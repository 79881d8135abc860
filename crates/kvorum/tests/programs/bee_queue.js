// bee-queue: jobs whose results come back as events.
'use strict';

const assert = require('node:assert');
const { once } = require('node:events');
const Queue = require('bee-queue');

async function main() {
  const queue = new Queue('jobs', { redis: { port: Number(process.argv[2]) } });
  const jobs = await Promise.all([1, 2, 3, 4].map((number) => queue.createJob({ number }).save()));
  const results = Promise.all(jobs.map((job) => once(job, 'succeeded')));
  queue.process(2, async (job) => 2 * job.data.number);
  assert.deepStrictEqual((await results).flat(), [2, 4, 6, 8]);
  assert.strictEqual((await queue.checkHealth()).succeeded, 4);
  await queue.destroy();
  await queue.close();
  console.log('done');
}

setTimeout(() => assert.fail('the jobs are not done'), 120000).unref();
main().catch((error) => {
  console.error(error);
  process.exit(1);
});
