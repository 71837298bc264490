// The driver of the npm package etcd3, as tests/system/ecosystem/quiet/libraries.py describes.
const { createInterface } = require('node:readline');
const { Etcd3 } = require('etcd3');

const clients = {};
const grpcOptions = { 'grpc.use_local_subchannel_pool': 1 }; // clients share no connections
const broken = (stream) => (error) => console.log(`broken ${stream}: ${error}`);

async function call(name, verb, key, value) {
  const client = clients[name];
  if (verb === 'connect') {
    const auth = value === '-' ? undefined : { username: 'root', password: value };
    clients[name] = new Etcd3({ hosts: key.split(','), grpcOptions, auth });
  }
  if (verb === 'put') await client.put(key).value(value);
  if (verb === 'get') return client.get(key).string();
  if (verb === 'watch') {
    const watcher = client.watch().key(key).startRevision('1').watcher();
    watcher.on('put', (kv) => console.log(kv.value.toString()));
    watcher.on('disconnected', broken('watch')).on('error', broken('watch'));
  }
  if (verb === 'lease') {
    const lease = client.lease(90);
    lease.on('keepaliveFailed', broken('lease')).on('lost', broken('lease'));
    await lease.put(key).value(value);
  }
  return '';
}

async function main() {
  for await (const line of createInterface({ input: process.stdin })) {
    console.log(await call(...line.split(' ')).then((answer) => `ok ${answer}`, (error) => `error ${error}`));
  }
}

main();
