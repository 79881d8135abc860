// ioredis with TLS. Arguments: the folder of `kvorum up --tls`, a node's port, the router's.

const assert = require('node:assert');
const { once } = require('node:events');
const fs = require('node:fs');
const Redis = require('ioredis');

async function main() {
  const [folder, node, router] = process.argv.slice(2);
  const [host, tls] = ['127.0.0.1', { ca: fs.readFileSync(`${folder}/ca.crt`) }];
  const redis = new Redis({ host, port: Number(router), tls });
  const listener = new Redis({ host, port: Number(node) + 150, tls });
  const numbers = [...Array(200).keys()];
  await Promise.all(numbers.map((number) => redis.set(`js:${number}`, number)));
  await listener.subscribe('news');
  const heard = once(listener, 'message');
  await redis.publish('news', 'encrypted');
  assert.deepEqual(await heard, ['news', 'encrypted']);

  const cluster = new Redis.Cluster([{ host, port: Number(node) }], { redisOptions: { tls } });
  assert.deepEqual(await Promise.all(numbers.map((number) => cluster.get(`js:${number}`))), numbers.map(String));

  const refusal = "User js has no permissions to run the 'del' command";
  for (const port of [Number(router), Number(node) + 150]) {
    const admin = new Redis({ host, port, tls });
    await admin.acl('SETUSER', 'js', 'on', '>word', '~js:*', '+get', '+info', '+eval', '+@transaction');
    const few = new Redis({ host, port, tls, username: 'js', password: 'word' });
    await assert.rejects(few.del('js:7'), { message: `NOPERM ${refusal}` });
    await assert.rejects(few.multi().del('js:7').exec(), (error) => error.previousErrors[0].message === `NOPERM ${refusal}`);
    await assert.rejects(few.eval("redis.call('DEL', 'js:7')", 0), new RegExp(`ERR ACL failure in script: ${refusal}`));
    assert.equal(await few.get('js:7'), '7');
    for (const client of [admin, few]) client.disconnect();
  }
  for (const client of [redis, listener, cluster]) client.disconnect();
  console.log('done');
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
