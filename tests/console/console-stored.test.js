// The console shows what is stored, and a save changes only what was edited.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import { connect } from 'node:net';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';

import { assertUsable, openBrowser, openPage } from './browser.js';
import { Cluster, freePorts, until, whileBusy } from '../../clients/javascript/test/servers.js';

const HOUR_MS = 3_600_000;
const UUID = '7d444840-9dc0-11d1-b245-5ffdce74fad2';

const base64 = (text) => Buffer.from(text).toString('base64');
const digits = (number) => String(number).padStart(20, '0');

test('the console and the stored data', async (context) => {
  const [etcdPort] = await freePorts(1);
  const flags = () => ['--redis-listen', '127.0.0.1:0', '--etcd-listen', `127.0.0.1:${etcdPort}`];
  const cluster = await Cluster.start(context, { size: 1, insecure: true, flags });
  const browser = await openBrowser(context);
  const origin = `http://${cluster.address(1)}`;
  /** Each part has a page and a map of its own. */
  let [page, map, parts] = [null, '', 0];

  const post = async (url, request) => {
    const response = await fetch(url, { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(request) });
    assert.equal(response.status, 200, await response.clone().text());
    return response.json();
  };
  const call = (name, request) => post(`${origin}/raftmap.v1.Map/${name}`, { map, ...request });
  const put = (key, value, ttlMs = 0) => call('Put', { entries: [{ key: base64(key), value: base64(value), ttlMs }] });
  const operate = (operation) => call('Txn', { then: [operation] });
  const read = async (key) => {
    const { results: [{ entry }] } = await call('Get', { keys: [base64(key)] });
    return entry && { ...entry, value: Buffer.from(entry.value ?? '', 'base64').toString() };
  };
  const redis = async (line) => {
    const [host, port] = JSON.parse(await readFile(cluster.file('ready-1'), 'utf8')).redis.split(':');
    const socket = connect(Number(port), host);
    socket.write(`${line}\r\n`);
    assert.match(String((await once(socket, 'data'))[0]), /^[:+]/);
    socket.destroy();
  };

  const texts = (selector) => page.locator(selector).allTextContents();
  const shows = (selector, wanted) => until(`${selector} shows ${wanted}`, async () => (await texts(selector)).join().includes(wanted));
  const lists = (...keys) => until(`the keys ${keys}`, async () => isDeepStrictEqual(await texts('#keys .key-name'), keys));
  const press = (name) => page.getByRole('button', { name, exact: true }).click();
  const submit = () => page.locator('#editor button[type=submit]').click();
  const isClosed = () => page.locator('#editor').waitFor({ state: 'hidden' });
  const save = () => submit().then(isClosed);
  const go = (query = {}) => page.goto(`${origin}/console/#/keys?${new URLSearchParams({ map, ...query })}`);
  const open = async (key, query = {}) => {
    await go({ key: Buffer.from(key).toString('base64url'), ...query });
    await page.reload();
    await page.locator('#value pre').waitFor();
  };
  const edit = async (value) => {
    await press('Edit');
    await page.fill('#editor-value', value);
  };
  const create = async (key, value) => {
    await press('New key');
    await page.fill('#editor-key', key);
    await page.fill('#editor-value', value);
  };
  const copied = async () => {
    await press('Copy');
    await shows('#toast', 'Copied');
    return page.evaluate(() => navigator.clipboard.readText());
  };

  const part = (name, run) => context.test(name, async () => {
    [page, map] = [await openPage(browser, { permissions: ['clipboard-read', 'clipboard-write'] }), `map-${parts += 1}`];
    page.on('dialog', (dialog) => dialog.accept());
    try {
      await run();
      assert.deepEqual(page.faults, []);
    } finally {
      await page.context().close();
    }
  });

  await part('the map etcd is kept current, and its keys do not claim to live for ever', async () => {
    const etcd = (name, request) => post(`http://127.0.0.1:${etcdPort}/v3/${name}`, request);
    const { ID } = await until('etcd is served', () => etcd('lease/grant', { TTL: 600 }));
    await etcd('kv/put', { key: base64('leased'), value: base64('x'), lease: ID });
    map = 'etcd';
    await open('leased');
    await shows('#entry-expiry', 'unknown');
    await lists('leased');
    await etcd('lease/revoke', { ID });
    await etcd('kv/put', { key: base64('later'), value: base64('x') });
    await lists('later');
    await shows('#entry', 'This key does not exist.');
  });

  await part('the open key is followed in a busy map, outside the prefix, and with stale reads', async () => {
    await whileBusy([() => put('busy', 'x').then(() => sleep(50))], async () => {
      for (const [prefix, isStale] of [['', false], ['b', false], ['', true]]) {
        await put('open', 'first');
        await open('open', { prefix });
        await page.setChecked('#stale', isStale);
        await put('open', 'second');
        await shows('#value', 'second');
        await operate({ delete: base64('open') });
        await shows('#entry', isStale ? 'does not have this key' : 'does not exist');
        await lists('busy');
      }
    });
  });

  await part('after failed reads, the page says so and then catches up by itself', async () => {
    await put('open', 'first');
    await open('open');
    await lists('open');
    await page.route('**/raftmap.v1.Map/ScanPage', (route) => route.abort());
    await put('other', 'x');
    await shows('#keys-failure', 'did not respond');
    await shows('#entry', 'This may be outdated.');
    await put('open', 'second');
    await page.unroute('**/raftmap.v1.Map/ScanPage');
    await lists('open', 'other');
    await shows('#value', 'second');
    assert.deepEqual(await texts('#keys-failure .panel, #entry-outdated'), []);
  });

  await part('a rejected text overwrites nothing without another warning', async () => {
    await put('lamp', 'brass');
    await open('lamp');
    await edit('mine');
    await put('lamp', 'theirs');
    await submit();
    await shows('#editor h2', 'The key was changed in the meantime.');
    await page.keyboard.press('Escape');
    await submit();
    await press('Edit my value');
    await submit();
    await press('Keep the current value');
    await shows('#value', 'theirs');
    await press('Edit');
    assert.equal(await page.inputValue('#editor-value'), 'theirs');
    await press('Restore it');
    assert.equal(await page.inputValue('#editor-value'), 'mine');
    await submit();
    await shows('#editor h2', 'The key was changed in the meantime.');
    assert.equal((await read('lamp')).value, 'theirs');
  });

  await part('an expiry is shown and kept, whatever the clock of the browser says', async () => {
    await page.clock.setSystemTime(Date.now() + 600_000);
    await put('session', 'old', HOUR_MS / 12);
    await open('session');
    await until('the time left', async () => /^in about [34]m/.test(await page.textContent('#entry-expiry')));
    const renewals = [
      null,
      { extend: { key: base64('session'), ttlMs: HOUR_MS } },
      { extend: { key: base64('session') } },
      // More digits than a number of JavaScript holds.
      { expireAt: { key: base64('session'), timeMs: '9007199254740993' } },
    ];
    for (const [at, renewal] of renewals.entries()) {
      await edit(`new ${at}`);
      if (renewal) await operate(renewal);
      const { expiresAtMs } = await read('session');
      await save();
      const saved = await read('session');
      assert.deepEqual([saved.value, saved.expiresAtMs], [`new ${at}`, expiresAtMs]);
      await shows('#value', `new ${at}`);
    }
  });

  await part('an expiry that would be lost needs a choice', async () => {
    await put('session', 'old', HOUR_MS);
    await open('session');
    await edit('new');
    await operate({ expireAt: { key: base64('session'), timeMs: '1' } });
    await submit();
    await press('Create it with my value');
    await shows('#editor', 'The key had an expiry. Choose when the key expires.');
    await submit();
    assert.equal(await read('session'), undefined);
    await page.selectOption('#expiry', 'after');
    await page.getByLabel('Unit').selectOption('hours');
    await save();
    const { expiresAtMs } = await read('session');
    assert.ok(expiresAtMs);

    await create('session', 'again');
    await submit();
    await press('Overwrite with my value');
    await shows('#editor', 'The existing key has an expiry.');
    await page.selectOption('#expiry', 'keep');
    await save();
    assert.equal((await read('session')).expiresAtMs, expiresAtMs);

    await put('lasting', 'old');
    await open('lasting');
    await edit('new');
    await operate({ delete: base64('lasting') });
    await submit();
    await press('Create it with my value');
    await isClosed();
    assert.equal((await read('lasting')).value, 'new');
  });

  await part('a save keeps every byte that was not edited, and without an edit the revision', async () => {
    const json = '{"z":12345678901234567890,"a":1.50,"2":"\\u00e9","1":1e400}';
    for (const [at, value] of [json, '\ufeff\n\ttext\u00a0 \n', 'one\r\ntwo\nthree\r', 'a\0b'].entries()) {
      await put(`key-${at}`, value);
      const before = await read(`key-${at}`);
      await open(`key-${at}`);
      if (value === json) assert.equal(await copied(), json);
      await press('Edit');
      await save();
      assert.deepEqual(await read(`key-${at}`), before);
      await press('Edit');
      const isHex = await page.getByLabel('Encoding of the value').inputValue() === 'hex';
      await page.locator('#editor-value').press('Control+End');
      await page.keyboard.type(isHex ? '20' : ' ');
      await save();
      assert.equal((await read(`key-${at}`)).value, `${value} `);
    }
  });

  await part('a value that is no longer the same kind of JSON needs a confirmation', async () => {
    await put('count', '{"n":1}');
    await open('count');
    await edit('{"n":2,}');
    await submit();
    await shows('#editor .question', 'Your value is not valid JSON.');
    await assertUsable(page);
    await press('Keep editing');
    await page.fill('#editor-value', '"ann"');
    await press('Format JSON');
    assert.equal(await page.textContent('#editor-value-error'), '');
    await submit();
    await shows('#editor .question', 'Your value is a JSON string.');
    assert.equal((await read('count')).value, '{"n":1}');
    await page.fill('#editor-value', '{"n":2}');
    await save();
    await create('other', 'ann');
    await submit();
    await shows('#editor .question', 'Other values of this map are JSON.');
    await press('Create anyway');
    await isClosed();
    assert.equal((await read('other')).value, 'ann');
    await create('a third key', 'a map of mixed values needs none');
    await save();
  });

  await part('a key that does not fit a typed map needs a confirmation', async () => {
    await put(`hall 2027-01-05 ${digits(600)}`, '"ann"');
    await go();
    for (const [typed, number] of [['hall 2027-01-05 780', 780], ['["hall", "2027-01-05", 18446744073709551615]', 2n ** 64n - 1n]]) {
      await create(typed, '"bob"');
      await submit();
      await press(`Use the tuple ["hall","2027-01-05",${number}]`);
      await isClosed();
      assert.equal(await cluster.command('get', '--map', map, '--tuple-keys', `["hall","2027-01-05",${number}]`), '"bob"');
      assert.equal(await read(typed), undefined);
    }
    await create(`loft 2027-01-06 ${digits(90)}`, '"eve"');
    await save();
    await create('loft', '"eve"');
    await submit();
    await shows('#editor .question', 'tuples of text, date and integer');
    await press('Create anyway');
    await isClosed();
    assert.ok(await read('loft'));
  });

  await part('typed keys are shown and found as on the command line', async () => {
    const tuples = ['["Ann Lee",-5]', '["hall",600]', '["hall",600,{"hex":"00ff"}]', '["halls",600]'];
    for (const tuple of tuples) await cluster.command('put', '--map', map, '--tuple-keys', tuple, '1');
    for (const key of [digits(7), '[1]', 'plain text!']) await put(key, '1');
    await go();
    await lists('7', tuples[0], '[1]', ...tuples.slice(1), 'plain text!');
    for (const [search, ...found] of [['["hall"]', tuples[1], tuples[2]], ['7', '7'], ['["hall", 600]', tuples[1], tuples[2]], ['[1]', '[1]']]) {
      await page.fill('#prefix', search);
      await lists(...found);
    }
    await page.fill('#prefix', 'Ann!20');
    await lists(tuples[0]);
    await page.locator('#keys .key').click();
    await shows('#entry-stored', 'Ann!20Lee -99999999999999999995');
  });

  await part('the rows of long keys show where they differ', async () => {
    for (const number of [10, 11, 12]) await put(`${UUID} ${UUID} ${digits(number)}`, '1');
    await go();
    await lists(...[10, 11, 12].map((number) => `["${UUID}","${UUID}",${number}]`));
    const pictures = new Set();
    for (const row of await page.locator('#keys .key-name').all()) pictures.add((await row.screenshot()).toString('hex'));
    assert.equal(pictures.size, 3);
  });

  await part('a conflict marks each difference', async () => {
    const lines = (changes) => Array.from({ length: 600 }, (_, at) => changes[at + 1] ?? `line ${at + 1}`).join('\n');
    const json = (changes) => JSON.stringify({ ...Object.fromEntries(Array.from({ length: 50 }, (_, at) => [`f${at}`, 0])), ...changes });
    const long = 'x'.repeat(5000);
    for (const [at, [theirs, mine, marks]] of [
      [json({ f3: 1 }), json({ f40: 2 }), ['1', '0', '0', '2']],
      [lines({ 450: 'line A' }), lines({ 20: 'line 20\nadded', 450: 'line B' }), ['A', 'B']],
      [`${long}A${long}`, `${long}B${long}`, ['A', 'B']],
      ['one\r\ntwo', 'one \ntwo', ['␍', '␠']],
    ].entries()) {
      await put(`key-${at}`, 'old');
      await open(`key-${at}`);
      await edit(mine);
      await put(`key-${at}`, theirs);
      await submit();
      await shows('#editor h2', 'The key was changed in the meantime.');
      assert.deepEqual(await texts('#editor mark'), marks);
      assert.ok((await texts('#editor .differs')).length <= 4);
      await press('Keep the current value');
    }
  });

  await part('a copy of items says what it lacks', async () => {
    map = '';
    await redis(`RPUSH many ${Array.from({ length: 497 }, (_, at) => at).join(' ')}`);
    await redis(`RPUSH long ${'x'.repeat(2000)}`);
    await redis('RPUSH few a b');
    for (const [key, count, message] of [
      ['many', 100, 'Copied only the first 100 of 497 items, as shown. A Redis client can read all.'],
      ['long', 1, 'Copied 1 item, as shown. Long items are cut. A Redis client can read all.'],
      ['few', 2, 'Copied 2 items, as shown.'],
    ]) {
      await open(key);
      assert.equal((await copied()).split('\n').length, count);
      assert.equal(await page.textContent('#toast'), message);
    }
  });

  await part('JSON with many parts or levels is shown whole', async () => {
    for (const value of [JSON.stringify(Array(60_000).fill(7)), `${'['.repeat(33_000)}${']'.repeat(33_000)}`]) {
      await put('large', value);
      await open('large');
      await press('Show all');
      assert.ok((await page.textContent('#value')).replace(/\s/g, '') === value);
    }
  });
});
