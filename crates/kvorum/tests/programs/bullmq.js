// BullMQ: jobs that are done at once, later, again after a failure, and by several workers beside each other.
'use strict';

const assert = require('node:assert');
const { once } = require('node:events');
const { FlowProducer, Queue, QueueEvents, Worker } = require('bullmq');

const connection = { host: '127.0.0.1', port: Number(process.argv[2]), maxRetriesPerRequest: null };
const options = { connection };
const patience = 60000;

let isEnough = false;

// Lets the test add a shard or kill a primary.
async function midway() {
  console.log('midway');
  isEnough = String(await once(process.stdin, 'data')).startsWith('enough');
}

async function work(job) {
  if (job.name === 'stubborn' && job.attemptsMade < 2) {
    throw new Error('not yet');
  }
  if (job.name === 'total') {
    await midway();
    const parts = Object.values(await job.getChildrenValues());
    return parts.reduce((sum, part) => sum + part, 0);
  }
  return job.data.one + job.data.other;
}

async function round() {
  const queue = new Queue('jobs', options);
  const events = new QueueEvents('jobs', options);
  await events.waitUntilReady();
  const workers = [1, 2].map(() => new Worker('jobs', work, { ...options, concurrency: 4 }));
  const done = (job) => job.waitUntilFinished(events, patience);

  assert.strictEqual(await done(await queue.add('sum', { one: 1, other: 2 })), 3);
  assert.strictEqual(await done(await queue.add('sum', { one: 3, other: 4 }, { delay: 500 })), 7);
  const again = { attempts: 3, backoff: { type: 'fixed', delay: 50 } };
  assert.strictEqual(await done(await queue.add('stubborn', { one: 5, other: 6 }, again)), 11);
  const hopeless = await queue.add('stubborn', {}, { attempts: 1 });
  await assert.rejects(done(hopeless), /not yet/);

  const many = Array.from({ length: 20 }, (_, one) => ({ name: 'sum', data: { one, other: one } }));
  const results = await Promise.all((await queue.addBulk(many)).map(done));
  assert.deepStrictEqual(results, many.map(({ data }) => 2 * data.one));

  const flow = new FlowProducer(options);
  const children = [1, 2, 3].map((one) => ({ name: 'sum', queueName: 'jobs', data: { one, other: 0 } }));
  const tree = await flow.add({ name: 'total', queueName: 'jobs', children });
  assert.strictEqual(await done(tree.job), 6);

  const counts = await queue.getJobCounts('completed', 'failed', 'waiting', 'active', 'delayed');
  assert.deepStrictEqual(counts, { completed: 27, failed: 1, waiting: 0, active: 0, delayed: 0 });
  await queue.obliterate({ force: true });
  await Promise.all([...workers, events, flow, queue].map((each) => each.close()));
}

async function main() {
  while (!isEnough) {
    await round();
  }
  process.stdin.destroy();
  console.log('done');
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
