// connect-redis keeps the sessions of express in the store, through node-redis.
'use strict';

const assert = require('node:assert');
const { createClient } = require('redis');

async function main() {
  // An ES module, and `import` does not search NODE_PATH.
  const { RedisStore } = await import(`${process.env.NODE_PATH}/connect-redis/dist/connect-redis.js`);
  const client = createClient({ url: `redis://127.0.0.1:${process.argv[2]}` });
  await client.connect();
  const store = new RedisStore({ client, ttl: 100 });
  const ask = (name, ...words) => new Promise((resolve, reject) => {
    store[name](...words, (error, result) => (error ? reject(error) : resolve(result)));
  });
  const session = (user) => ({ cookie: {}, user });
  for (const user of ['ada', 'bob', 'cyd']) {
    await ask('set', `session of ${user}`, session(user));
  }
  assert.deepStrictEqual(await ask('get', 'session of ada'), session('ada'));
  await ask('touch', 'session of ada', session('ada'));
  assert.strictEqual(await ask('length'), 3);
  assert.strictEqual((await ask('all')).length, 3);
  await ask('destroy', 'session of bob');
  assert.deepStrictEqual((await ask('ids')).sort(), ['session of ada', 'session of cyd']);
  await ask('clear');
  assert.strictEqual(await ask('length'), 0);
  await client.close();
  console.log('done');
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
