// Uses the members in ETCD_ENDPOINTS through the npm package etcd3, as its users do.
const assert = require('node:assert/strict');
const { once } = require('node:events');
const { after, test } = require('node:test');
const { Etcd3 } = require('etcd3');

const hosts = process.env.ETCD_ENDPOINTS.split(',').map((address) => `http://${address}`);
const client = new Etcd3({ hosts });
after(() => client.close());

// Stops and starts members, as tests/system/ecosystem/control.py describes.
async function control(request) {
  assert.equal((await fetch(process.env.ETCD_CONTROL + request)).status, 200);
}

// Repeats a write whose connection was lost: the client does not.
async function putUntilDone(key, value) {
  for (const end = Date.now() + 30_000; ; ) {
    try {
      return await client.put(key).value(value);
    } catch (error) {
      if (Date.now() > end) throw error;
    }
  }
}

test('put, get and delete', async () => {
  await client.put('kv/colour').value('green');
  assert.equal(await client.get('kv/colour').string(), 'green');
  assert.deepEqual(await client.getAll().prefix('kv/').strings(), { 'kv/colour': 'green' });
  assert.equal((await client.delete().prefix('kv/')).deleted, '1');
  assert.equal(await client.get('kv/colour').string(), null);
});

test('a transaction creates a key once', async () => {
  const create = () =>
    client.if('txn/owner', 'Create', '==', 0).then(client.put('txn/owner').value('me')).commit();
  assert.equal((await create()).succeeded, true);
  assert.equal((await create()).succeeded, false);
});

test('software transactional memory counts every increment', async () => {
  const increment = () =>
    client.stm({ retries: 100 }).transact(async (tx) => {
      const count = (await tx.get('stm/count').number()) ?? 0;
      await tx.put('stm/count').value(count + 1);
    });
  await Promise.all(Array.from({ length: 10 }, increment));
  assert.equal(await client.get('stm/count').number(), 10);
});

test('a lease lives while it is kept alive', async () => {
  const lease = client.lease(2);
  await lease.put('lease/session').value('open');
  const watcher = await client.watch().key('lease/session').only('delete').create();
  const expired = once(watcher, 'delete');
  for (let kept = 0; kept < 4; kept++) await once(lease, 'keepaliveSucceeded');
  assert.equal(await client.get('lease/session').string(), 'open');
  lease.release(); // no more keepalives
  await expired;
  await watcher.cancel();
});

test('a watch goes on while members stop', async () => {
  const watcher = await client.watch().prefix('watch/').create();
  const seen = new Set();
  watcher.on('put', (event) => seen.add(event.key.toString()));
  for (const place of hosts.keys()) {
    await control(`/stop/${place}`);
    await putUntilDone(`watch/${place}`, 'seen');
    while (!seen.has(`watch/${place}`)) await once(watcher, 'put');
  }
  await control('/start');
  await watcher.cancel();
});

test('a lock is held once', async () => {
  const held = await client.lock('lock').ttl(10).acquire();
  await assert.rejects(client.lock('lock').ttl(10).acquire(), /lock/i);
  await held.release();
  await client.lock('lock').ttl(10).do(async () => {});
});

test('an election goes to the next candidate', async () => {
  const election = client.election('election', 10);
  const first = election.campaign('first');
  await first.wait();
  const observer = await election.observe();
  assert.equal(observer.leader(), 'first');
  const second = election.campaign('second');
  const won = second.wait();
  await first.resign();
  await won;
  while (observer.leader() !== 'second') await once(observer, 'change');
  await observer.cancel();
  await second.resign();
});

test('many keys are read at one revision', async () => {
  const numbers = Array.from({ length: 3000 }, (_, number) => String(number).padStart(5, '0'));
  for (let first = 0; first < numbers.length; first += 100) {
    const puts = numbers.slice(first, first + 100).map((number) => client.put(`many/${number}`).value(number));
    await client.if('many', 'Create', '==', 0).then(...puts).commit();
  }
  const { header } = await client.getAll().prefix('many/').limit(1).exec();
  await client.delete().prefix('many/');
  const before = await client.getAll().prefix('many/').revision(header.revision).strings();
  assert.deepEqual(Object.values(before), numbers);
});
