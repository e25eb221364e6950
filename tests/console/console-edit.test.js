// The editor of the console: what is written is what somebody asked for, and nothing else.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { openBrowser, openPage } from './browser.js';
import { Cluster, until } from '../../clients/javascript/test/servers.js';

const base64 = (text) => Buffer.from(text).toString('base64');

test('the editor of the console', async (context) => {
  const cluster = await Cluster.start(context, { flags: () => ['--client-auth', 'none'] });
  const browser = await openBrowser(context);
  let page = null;

  const shows = (selector, wanted) => until(`${selector} shows ${wanted}`, async () => {
    return (await page.locator(selector).textContent()).includes(wanted);
  });
  const press = (name) => page.getByRole('button', { name, exact: true }).click();
  const save = () => page.locator('#editor button[type=submit]').click();
  const isClosed = () => page.locator('#editor').waitFor({ state: 'hidden' });
  const call = (name, request) => page.evaluate(async ([name, request]) => {
    const options = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(request) };
    return (await fetch(`/raftmap.v1.Map/${name}`, options)).json();
  }, [name, request]);
  const put = (key, value) => call('Put', { entries: [{ key: base64(key), value: base64(value) }] });
  /** `{ value, leftMs }`, where `leftMs` is `null` for a key that never expires; `null`: there is no such key. */
  const read = async (key) => {
    const { results: [{ entry }] } = await call('Get', { keys: [base64(key)] });
    if (!entry) return null;
    const leftMs = entry.expiresAtMs ? Number(entry.expiresAtMs) - Date.now() : null;
    return { value: Buffer.from(entry.value ?? '', 'base64').toString(), leftMs };
  };
  const show = (key) => page.evaluate((hash) => { location.hash = hash; }, `#/keys?key=${Buffer.from(key).toString('base64url')}`);

  /** A part of the test, with a page of its own. */
  const part = (name, run) => context.test(name, async () => {
    page = await openPage(browser);
    await page.goto(`https://${cluster.address(1)}/console/#/keys`);
    await run();
    assert.deepEqual(page.faults, []);
    await page.unrouteAll({ behavior: 'ignoreErrors' });
    await page.context().close();
  });

  await part('a key with an end of line is made as it is', async () => {
    await show('a\nb');
    await press('Create it');
    await page.fill('#editor-value', 'two lines');
    await save();
    await isClosed();
    assert.equal((await read('a\nb'))?.value, 'two lines');
    // Where a key is typed, its field has one line.
    await page.goto(`https://${cluster.address(1)}/console/#/keys?prefix=610a62&in=hex`);
    await press('New key');
    assert.equal(await page.inputValue('#editor-key'), '610a62');
    await page.getByLabel('Encoding of the key').selectOption('text');
    await shows('#editor', 'These bytes cannot be edited as text.');
    await page.fill('#editor-key', '610a63');
    await save();
    await isClosed();
    assert.equal((await read('a\nc'))?.value, '');
    assert.equal(await read('ab'), null);
  });

  await part('a key that is made has no text of another one', async () => {
    await press('New key');
    await page.fill('#editor-key', 'first');
    await page.fill('#editor-value', 'of the first');
    await press('Cancel');
    await show('second');
    await press('Create it');
    await shows('#editor', 'second');
    assert.equal(await page.inputValue('#editor-value'), '');
    await page.fill('#editor-value', 'of the second');
    await press('Cancel');
    await press('New key');
    assert.equal(await page.inputValue('#editor-value'), 'of the first');
    await press('Cancel');
    await press('Create it');
    assert.equal(await page.inputValue('#editor-value'), 'of the second');
    await save();
    await isClosed();
    assert.equal((await read('second')).value, 'of the second');
  });

  await part('a number that is hidden hinders nobody', async () => {
    await press('New key');
    await page.fill('#editor-key', 'hidden');
    await page.selectOption('#expiry', 'after');
    await page.getByLabel('Time until it expires').fill('0');
    await page.selectOption('#expiry', 'never');
    await save();
    await isClosed();
    assert.deepEqual(await read('hidden'), { value: '', leftMs: null });
  });

  await part('an expiry is set, whoever wrote the same value', async () => {
    await put('both', 'old');
    await show('both');
    await shows('#value', 'old');
    await press('Edit');
    await page.fill('#editor-value', 'same');
    await page.selectOption('#expiry', 'after');
    await put('both', 'same');
    await save();
    await shows('#editor', 'Your expiry was not set');
    await press('Set my expiry');
    await isClosed();
    const { value, leftMs } = await read('both');
    assert.equal(value, 'same');
    assert.ok(leftMs > 0 && leftMs <= 60_000, `it expires in ${leftMs} ms`);
    // Without an expiry of its own there is nothing left to write.
    await press('Edit');
    await page.fill('#editor-value', 'same again');
    await put('both', 'same again');
    await save();
    await isClosed();
    await shows('#toast', 'The key has this value already');
  });

  await part('a text that was taken back does not come again', async () => {
    await put('draft', 'old');
    await show('draft');
    await shows('#value', 'old');
    await press('Edit');
    await page.fill('#editor-value', 'new');
    await press('Cancel');
    await press('Edit');
    assert.equal(await page.inputValue('#editor-value'), 'new');
    await page.fill('#editor-value', 'old');
    await press('Cancel');
    await press('Edit');
    assert.equal(await page.inputValue('#editor-value'), 'old');
    assert.equal(await page.locator('#editor .reminder').count(), 0);
  });

  await part('formatted JSON is another text than that of a write before', async () => {
    await page.route('**/raftmap.v1.Map/Txn', async (route) => {
      await route.fetch();
      await route.abort();
    });
    await press('New key');
    await page.fill('#editor-key', 'json');
    await page.fill('#editor-value', '{"a":1}');
    await save();
    await shows('#editor .sheet-state', 'Retrying.');
    await page.keyboard.press('Escape');
    await shows('#editor .sheet-state', 'The outcome is unknown');
    await page.unrouteAll({ behavior: 'wait' });
    await press('Format JSON');
    await save();
    await shows('#editor', 'The key exists already.');
    await press('Overwrite with my value');
    await isClosed();
    assert.equal((await read('json')).value, '{\n  "a": 1\n}');
  });
});
