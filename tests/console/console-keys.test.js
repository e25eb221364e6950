// The keys of the console: typed text, conflicts, folders, and a phone.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { assertUsable, openBrowser, openPage } from './browser.js';
import { Cluster, until } from '../../clients/javascript/test/servers.js';

/** A cluster and a page with its keys. */
async function openKeys(context, options) {
  const cluster = await Cluster.start(context, { flags: () => ['--client-auth', 'none'] });
  const page = await openPage(await openBrowser(context), options);
  await page.goto(`https://${cluster.address(1)}/console/#/keys`);
  await shows(page, '#keys-count', 'The map is empty.');
  return { cluster, page };
}

const shows = (page, selector, wanted) => until(`${selector} shows ${wanted}`, async () => {
  return (await page.locator(selector).textContent()).includes(wanted);
});

const save = (page) => page.locator('#editor button[type=submit]').click();
const isClosed = (page) => page.locator('#editor').waitFor({ state: 'hidden' });
const rows = (page) => page.locator('#keys .key-name').allTextContents();

/** The button that has the focus, and whether it is the one that stands out. */
const focused = (page) => page.evaluate(() => {
  const own = getComputedStyle(document.activeElement).backgroundColor;
  const others = [...document.querySelectorAll('#editor button')].filter((other) => other !== document.activeElement);
  const isOnly = others.every((other) => getComputedStyle(other).backgroundColor !== own);
  return { name: document.activeElement.textContent, isOnly };
});

/** Writes many keys at once. */
async function fill(page, keys) {
  for (let at = 0; at < keys.length; at += 10_000) {
    const status = await page.evaluate(async (keys) => {
      const entries = keys.map((key) => ({ key: btoa(key), value: btoa('x') }));
      const headers = { 'content-type': 'application/json', 'connect-timeout-ms': '60000' };
      return (await fetch('/raftmap.v1.Map/Put', { method: 'POST', headers, body: JSON.stringify({ entries }) })).status;
    }, keys.slice(at, at + 10_000));
    assert.equal(status, 200);
  }
}

const numbered = (prefix, count) => Array.from({ length: count }, (_, at) => `${prefix}${String(at).padStart(6, '0')}`);

test('typed text is never lost', async (context) => {
  const { cluster, page } = await openKeys(context);
  const isTyped = async (when) => {
    assert.equal(await page.inputValue('#editor-key'), 'shop/lamp', when);
    assert.equal(await page.inputValue('#editor-value'), 'brass', when);
  };
  await page.keyboard.press('1');
  await page.keyboard.press('n');
  await page.fill('#editor-key', 'shop/lamp');
  await page.fill('#editor-value', 'brass');
  for (const count of [1, 2, 3]) {
    await page.keyboard.press('Escape');
    await isTyped(`after Escape, pressed ${count} times`);
  }
  await page.mouse.click(5, 5);
  await isTyped('after a click beside it');
  await page.goBack();
  await isTyped('after a step back');
  await page.goForward();
  const asked = [];
  page.on('dialog', async (dialog) => {
    asked.push(dialog.type());
    await dialog.dismiss();
  });
  // The browser asks, and the page stays.
  await page.evaluate(() => setTimeout(() => location.reload()));
  await until('the browser asks before it closes the page', () => asked.join() === 'beforeunload');
  await isTyped('after an attempt to close the page');
  await page.locator('#editor .cancel').click();
  await isClosed(page);
  await page.keyboard.press('n');
  await isTyped('after Cancel');
  await save(page);
  await isClosed(page);
  assert.equal(await cluster.command('get', 'shop/lamp'), 'brass');

  // What is not changed closes at once.
  await page.keyboard.press('e');
  await page.keyboard.press('Escape');
  await isClosed(page);

  await page.keyboard.press('/');
  await page.keyboard.type('shop/');
  await page.keyboard.press('Escape');
  assert.equal(await page.inputValue('#prefix'), 'shop/');
  await page.keyboard.press('1');
  await page.locator('#tabs [data-view=keys]').click();
  assert.equal(await page.inputValue('#prefix'), 'shop/');

  await page.locator('#sign-in-open').click();
  await page.fill('#token', 'half a token');
  await page.keyboard.press('Escape');
  assert.equal(await page.inputValue('#token'), 'half a token');
  assert.deepEqual(page.faults, []);
});

test('what others write appears by itself', async (context) => {
  const { cluster, page } = await openKeys(context);
  await cluster.command('put', 'colour', 'blue');
  await until('the key appears', async () => (await rows(page)).join() === 'colour');
  await page.locator('#keys .key-name').click();
  await shows(page, '#value pre', 'blue');
  await cluster.command('put', 'colour', 'green');
  await shows(page, '#value pre', 'green');
  await cluster.command('del', 'colour');
  await until('the key is gone', async () => (await rows(page)).length === 0);
  assert.deepEqual(page.faults, []);
});

test('in a conflict the safe button stands out and has the focus', async (context) => {
  const { cluster, page } = await openKeys(context);
  await cluster.command('put', 'lamp', 'brass');
  await page.goto(`https://${cluster.address(1)}/console/#/keys?key=${Buffer.from('lamp').toString('base64url')}`);
  await shows(page, '#value', 'brass');

  const edit = async (value, meanwhile) => {
    await page.keyboard.press('e');
    await page.fill('#editor-value', value);
    await meanwhile();
    await save(page);
  };
  await edit('mine', () => cluster.command('put', 'lamp', 'theirs'));
  await shows(page, '#editor', 'The key was changed in the meantime.');
  assert.deepEqual(await focused(page), { name: 'Keep the current value', isOnly: true });
  await assertUsable(page);
  await page.keyboard.press('Escape');
  assert.equal(await page.inputValue('#editor-value'), 'mine', 'Escape leads back to the text');
  await save(page);
  await page.getByRole('button', { name: 'Overwrite with my value' }).click();
  await isClosed(page);
  assert.equal(await cluster.command('get', 'lamp'), 'mine');
  await shows(page, '#value', 'mine');

  await page.keyboard.press('d');
  await cluster.command('put', 'lamp', 'theirs');
  await save(page);
  await shows(page, '#editor', 'The key was not deleted.');
  assert.deepEqual(await focused(page), { name: 'Keep the key', isOnly: true });
  await page.keyboard.press('Enter');
  await isClosed(page);
  assert.equal(await cluster.command('get', 'lamp'), 'theirs');

  await page.keyboard.press('r');
  await shows(page, '#value', 'theirs');
  await edit('mine again', () => cluster.command('del', 'lamp'));
  await shows(page, '#editor', 'The key was deleted in the meantime.');
  assert.deepEqual(await focused(page), { name: 'Keep it deleted', isOnly: true });
  await page.keyboard.press('Enter');
  await isClosed(page);
  await assert.rejects(cluster.command('get', 'lamp'), { code: 4 });

  // The response of a write is lost, and somebody stops waiting.
  await page.route('**/raftmap.v1.Map/Txn', async (route) => {
    await route.fetch();
    await route.abort();
  });
  await page.keyboard.press('n');
  await page.fill('#editor-key', 'chair');
  await page.fill('#editor-value', 'oak');
  await save(page);
  await shows(page, '#editor .sheet-state', 'Retrying.');
  await page.keyboard.press('Escape');
  await shows(page, '#editor .sheet-state', 'The outcome is unknown');
  assert.deepEqual(await focused(page), { name: 'Read the key', isOnly: true });
  await page.keyboard.press('Enter');
  await shows(page, '#value', 'oak');
  assert.deepEqual(page.faults, []);
});

test('keys are grouped by folders, which are read as far as somebody looks', async (context) => {
  const { cluster, page } = await openKeys(context);
  const many = numbered('bulk/', 20_000);
  const users = numbered('users/', 4_000).flatMap((user) => [`${user}/mail`, `${user}/name`]);
  await fill(page, [...many, ...users, 'a/b/c/leaf', 'greeting']);
  await cluster.command('put', '--hex', '00ff2f10', 'ffad');
  const hasFolders = async () => (await rows(page)).join() === '00ff2f10,a/,bulk/,greeting,users/';
  // The page has heard of it, and reads nothing more by itself.
  await until('the folders', hasFolders);
  let keysRead = 0;
  await page.route('**/raftmap.v1.Map/ScanPage', async (route) => {
    const response = await route.fetch();
    keysRead += (await response.json()).entries?.length ?? 0;
    await route.fulfill({ response });
  });

  await page.keyboard.press('r');
  await until('the folders again', async () => keysRead > 0 && (await page.locator('#keys:not([aria-busy])').count()) && hasFolders());
  assert.ok(keysRead < 1500, `${keysRead} keys were read for five rows`);
  await assertUsable(page);

  // A folder that has only a folder opens that, too.
  const row = (name) => page.locator('#keys [role=treeitem]', { has: page.getByText(name, { exact: true }) });
  await row('a/').click();
  await until('the leaf', async () => (await rows(page)).slice(1, 5).join() === 'a/,b/,c/,leaf');
  assert.equal(await row('a/').getAttribute('aria-expanded'), 'true');
  await row('a/').click();
  await until('it is closed', async () => !(await rows(page)).includes('leaf'));

  // By keyboard, to the last key.
  await row('bulk/').click();
  await until('its first keys', async () => (await rows(page)).includes('000000'));
  assert.ok(keysRead < 4000, `${keysRead} keys were read for the first of a folder`);
  await until('the last key', async () => {
    await page.locator('#keys').press('End');
    return (await rows(page)).includes('019999');
  });
  assert.ok(await page.locator('#keys [role=treeitem]').count() < 200, 'only rows in sight are elements');
  await page.locator('#keys').press('Home');
  await row('bulk/').click();

  // By scrolling.
  await row('users/').click();
  await until('a user further down', async () => {
    await page.locator('#keys').hover();
    await page.mouse.wheel(0, 5000);
    return (await rows(page)).some((name) => name > '001000/' && name < '005000/');
  });

  await page.fill('#prefix', 'users/00123');
  const found = numbered('users/', 1240).slice(1230).map((user) => `${user}/`);
  await until('those with this prefix', async () => (await rows(page)).join() === found.join());
  await page.fill('#prefix', 'users/001234/n');
  await until('one key', async () => (await rows(page)).join() === 'users/001234/name');
  await page.locator('#keys').press('Enter');
  await shows(page, '.entry-key', 'users/001234/name');
  assert.deepEqual(page.faults, []);
});

test('long keys and values fit a phone', async (context) => {
  const { cluster, page } = await openKeys(context, { viewport: { width: 390, height: 844 }, hasTouch: true });
  const [long, deep] = ['k'.repeat(300), `${'folder/'.repeat(40)}leaf`];
  await cluster.command('put', long, 'v'.repeat(5000));
  await cluster.command('put', deep, `${'a word '.repeat(500)}\n${'\t'.repeat(50)}x`);
  await cluster.command('put', '--hex', `00ff${'ab'.repeat(298)}`, 'ffad'.repeat(500));
  const assertFits = async (when) => {
    const [page_, inner] = await page.evaluate(() => [
      document.documentElement.scrollWidth,
      [...document.querySelectorAll('#value pre, #keys, #editor')].filter((one) => one.scrollWidth > one.clientWidth).length,
    ]);
    assert.ok(page_ <= 390 && inner === 0, `${when}: ${page_} pixels wide, ${inner} parts scroll sideways`);
  };

  await page.reload();
  await until('three rows', async () => (await rows(page)).length === 3);
  await assertFits('the list');
  for (const key of [Buffer.from(long), Buffer.from(deep), Buffer.from(`00ff${'ab'.repeat(298)}`, 'hex')]) {
    const name = key.toString('latin1').slice(0, 10);
    await page.goto(`https://${cluster.address(1)}/console/#/keys?key=${key.toString('base64url')}`);
    await page.locator('#value pre').waitFor();
    await assertFits(name);
    await page.locator('input[name=form][value=hex]').check();
    await shows(page, '#value pre', '000008  ');
    await assertFits(`${name} as hex`);
    await page.getByRole('button', { name: 'Edit', exact: true }).click();
    await assertFits(`${name} in the editor`);
    await page.keyboard.press('Escape');
    await isClosed(page);
    await page.locator('.back').click();
    await assertFits(`${name} in the list`);
  }
  assert.deepEqual(page.faults, []);
});
