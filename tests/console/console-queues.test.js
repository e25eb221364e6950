// The console shows the lists and streams of the Redis port.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import { connect } from 'node:net';
import { test } from 'node:test';

import { openBrowser, openPage } from './browser.js';
import { Cluster, until } from './servers.js';

const FILL = "redis.call('del', 'short', 'long', 'events') redis.call('rpush', 'short', 'a', '<b>') "
  + "for n = 1, 3000 do redis.call('lpush', 'long', n) redis.call('xadd', 'events', n .. '-7', 'n', n) end "
  + "redis.call('linsert', 'long', 'after', 3000, 'between') redis.call('xtrim', 'events', 'maxlen', 1000) return 1";

test('lists and streams show their first items', async (context) => {
  const cluster = await Cluster.start(context, () => ['--client-auth', 'none', '--redis-listen', '127.0.0.1:0']);
  const { redis } = JSON.parse(await readFile(cluster.file('ready-1'), 'utf8'));
  await until('the keys are written', async () => {
    const socket = connect(Number(redis.split(':')[1]), '127.0.0.1');
    socket.write(`EVAL "${FILL}" 0\r\n`);
    const [reply] = await once(socket, 'data');
    socket.destroy();
    return String(reply) === ':1\r\n';
  });
  const page = await openPage(await openBrowser(context));
  await page.goto(`https://${cluster.address(1)}/console/#/keys`);
  for (const [key, type, start] of [
    ['short', 'Length2ContentRedis list', '0  a\n1  <b>'],
    ['long', 'Length3,001ContentRedis list', '0  3000\n1  between\n2  2999\n'],
    ['events', 'Length1,000ContentRedis stream', '2001-7  n: 2001\n2002-7'],
  ]) {
    await page.locator('#keys .key-name', { hasText: key }).click();
    await until(`${key} is shown`, async () => (await page.locator('#value pre').textContent()).startsWith(start));
    assert.ok((await page.locator('.entry-facts').textContent()).includes(type), key);
  }
  assert.match(await page.locator('#value .note').textContent(), /^100 of 1,000\./);
  assert.deepEqual(page.faults, []);
});
