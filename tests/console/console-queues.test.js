// The console shows the collections and large strings of the Redis port, and changes their expiry.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import { connect } from 'node:net';
import { test } from 'node:test';

import { openBrowser, openPage } from './browser.js';
import { Cluster, until } from '../../clients/javascript/test/servers.js';

const FILL = "redis.call('del', 'short', 'long', 'events') redis.call('rpush', 'short', 'a', '<b>') "
  + "for n = 1, 3000 do redis.call('lpush', 'long', n) redis.call('xadd', 'events', n .. '-7', 'n', n) end "
  + "redis.call('linsert', 'long', 'after', 3000, 'between') redis.call('xtrim', 'events', 'maxlen', 1000) "
  + "for n = 1, 1500 do redis.call('zadd', 'delayed', n - 1200.5, n) end redis.call('zremrangebyrank', 'delayed', 0, 1099) "
  + "redis.call('zadd', 'retry', 1, ('j'):rep(20480), '-inf', 'first') redis.call('zadd', 'ranking', 1.5, 'ann') "
  + "redis.call('hset', 'user', 'name', 'ann') redis.call('hset', 'job', 'data', ('d'):rep(2097152)) "
  + "redis.call('sadd', 'tags', 'red') redis.call('sadd', 'seen', ('s'):rep(20480)) "
  + "redis.call('set', 'huge', ('h'):rep(5242880)) return 1";

test('keys of Redis show their first items, and keep them when they get an expiry', async (context) => {
  const cluster = await Cluster.start(context, { flags: () => ['--client-auth', 'none', '--redis-listen', '127.0.0.1:0'] });
  const { redis } = JSON.parse(await readFile(cluster.file('ready-1'), 'utf8'));
  const ask = async (line) => {
    const socket = connect(Number(redis.split(':')[1]), '127.0.0.1');
    socket.write(`${line}\r\n`);
    const [reply] = await once(socket, 'data');
    socket.destroy();
    return String(reply).trim().split('\r\n').at(-1);
  };
  await until('the keys are written', async () => await ask(`EVAL "${FILL}" 0`) === ':1');
  const page = await openPage(await openBrowser(context));
  const button = (name) => page.locator('#entry').getByRole('button', { name, exact: true });
  const confirm = async () => {
    await page.locator('#editor button[type=submit]').click();
    await until('the dialog is closed', async () => {
      assert.equal(await page.locator('#editor').textContent(), '');
      return true;
    });
  };
  await page.goto(`https://${cluster.address(1)}/console/#/keys`);
  for (const [key, facts, items, command, reply] of [
    ['short', 'Length2ContentRedis list', /^0 {2}a\n1 {2}<b>$/, 'LINDEX short -1', '<b>'],
    ['long', 'Length3,001ContentRedis list', /^0 {2}3000\n1 {2}between\n2 {2}2999\n/, 'LINDEX long -1', '1'],
    ['events', 'Length1,000ContentRedis stream', /^2001-7 {2}n: 2001\n2002-7.*n: 2100100 of 1,000\./s, 'XRANGE events 3000 +', '3000'],
    ['delayed', 'Length400ContentRedis sorted set', /^-99.5 {2}1101\n-98.5/, 'ZRANGE delayed -1 -1', '1500'],
    ['retry', 'Length2ContentRedis sorted set', /^-inf {2}first\n1 {2}j{9,1024}…/, 'ZRANK retry first', ':0'],
    ['ranking', 'Length1ContentRedis sorted set', /^1.5 {2}ann$/, 'ZSCORE ranking ann', '1.5'],
    ['user', 'Length1ContentRedis hash', /^name: ann$/, 'HGET user name', 'ann'],
    ['job', 'Length1ContentRedis hash', /^data: d{9,1024}… \(2/, 'HSTRLEN job data', ':2097152'],
    ['tags', 'Length1ContentRedis set', /^red$/, 'SMEMBERS tags', 'red'],
    ['seen', 'Length1ContentRedis set', /^s{9,1024}… \(20/, 'SCARD seen', ':1'],
    ['huge', 'Contenttext', /^h+The first 64.* of 5/, 'STRLEN huge', ':5242880'],
  ]) {
    await page.locator('#keys .key-name', { hasText: key }).click();
    await until(`${key} is shown`, async () => items.test(await page.locator('#value').textContent()));
    assert.ok((await page.locator('.entry-facts').textContent()).includes(facts), key);
    assert.equal(await button('Edit').count(), 0, key);
    await button('Change expiry').click();
    await page.selectOption('#expiry', 'after');
    await page.getByLabel('Time until it expires').fill('86400');
    await confirm();
    assert.match(await ask(`TTL ${key}`), /^:86\d{3}$/, key);
    assert.equal(await ask(command), reply);
  }
  await button('Delete').click();
  await confirm();
  assert.equal(await ask('EXISTS huge'), ':0');
  // `raftmap console` decodes by itself.
  await page.goto(await cluster.console(context));
  await page.goto(new URL('#/keys', page.url()).href);
  await page.locator('#keys .key-name', { hasText: 'retry' }).click();
  await until('its items are shown', async () => /first\n1 {2}j+…/.test(await page.locator('#value').textContent()));
  assert.deepEqual(page.faults, []);
});
