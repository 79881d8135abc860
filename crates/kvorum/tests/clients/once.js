// Counts up three keys over a connection that loses the first reply to each. Arguments: the port, plain or cluster.

const assert = require('node:assert');
const Redis = require('ioredis');

async function main() {
  const port = Number(process.argv[2]);
  const isCluster = process.argv[3] === 'cluster';
  const connect = (options) =>
    isCluster ? new Redis.Cluster([{ host: '127.0.0.1', port }], options) : new Redis(port, options);
  // With the settings it comes with the library repeats it, and says nothing.
  const client = connect({});
  assert.equal(await client.incr('by-default'), 2);
  // Told not to, it says that it does not know.
  const careful = connect(
    isCluster ? { retryDelayOnFailover: 0 } : { maxRetriesPerRequest: 0, autoResendUnfulfilledCommands: false },
  );
  careful.on('error', () => {});
  await assert.rejects(careful.incr('as-advised'));
  // Through a session repeating is harmless.
  const token = await client.call('KVORUM.SESSION');
  assert.equal(await client.call('KVORUM.ONCE', token, 1, 'INCR', 'by-session'), 1);
  client.disconnect();
  careful.disconnect();
  console.log('done');
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
