// Transactions of ioredis and node-redis. The keys a, b and c are in three shards.
'use strict';

const assert = require('node:assert');
const Redis = require('ioredis');
const { createClient, WatchError } = require('redis');

async function main() {
  const port = Number(process.argv[2]);
  const io = new Redis(port);
  const node = await createClient({ socket: { host: '127.0.0.1', port } }).connect();
  const replies = await io.multi().set('a', 1).rename('a', 'b').incr('c').exec();
  assert.deepStrictEqual(replies, [[null, 'OK'], [null, 'OK'], [null, 1]]);
  await io.watch('b');
  assert.deepStrictEqual(await node.multi().get('a').incr('b').incr('c').exec(), [null, 2, 2]);
  assert.strictEqual(await io.multi().del('c').exec(), null);
  await node.watch(['a', 'b']);
  await io.incr('b');
  await assert.rejects(node.multi().del('c').exec(), WatchError);
  assert.deepStrictEqual(await io.mget('a', 'b', 'c'), [null, '3', '2']);
  await Promise.all([io.quit(), node.close()]);
  console.log('done');
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
