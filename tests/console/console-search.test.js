// The search of the console: what was typed stays, what is shown can be used, and keys that differ look different.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { openBrowser, openPage } from './browser.js';
import { Cluster, until } from '../../clients/javascript/test/servers.js';

test('the search of the console', async (context) => {
  const cluster = await Cluster.start(context, { flags: () => ['--client-auth', 'none'] });
  const browser = await openBrowser(context);
  const home = `https://${cluster.address(1)}/console/`;
  let page = null;

  const shows = (selector, wanted) => until(`${selector} shows ${wanted}`, async () => {
    return (await page.locator(selector).textContent()).includes(wanted);
  });
  const rows = () => page.locator('#keys .key-name').allTextContents();
  const lists = (...names) => until(`the keys ${names}`, async () => (await rows()).join() === names.join());
  /** What the field says, and in which encoding. */
  const typed = async () => [await page.inputValue('#prefix'), await page.inputValue('#prefix-encoding')];

  /** A part of the test, with a page of its own. */
  const part = (name, run) => context.test(name, async () => {
    page = await openPage(browser);
    await run();
    assert.deepEqual(page.faults, []);
    await page.context().close();
  });

  for (const key of ['a\nb', 'ab', 'bulk/1', 'bulk/2']) await cluster.command('put', key, 'x');

  await part('a prefix with an end of line is looked for as it is', async () => {
    await page.goto(`${home}#/keys?prefix=a%0Ab`);
    await lists('a⏎b');
    assert.deepEqual(await typed(), ['610a62', 'hex']);
    await page.selectOption('#prefix-encoding', 'text');
    await shows('#prefix-error', 'These bytes cannot be edited as text.');
    assert.deepEqual(await typed(), ['610a62', 'hex']);
  });

  await part('an encoding stays, and so does what is typed', async () => {
    await page.goto(`${home}#/keys`);
    await page.selectOption('#prefix-encoding', 'hex');
    await page.fill('#prefix', '6162');
    await lists('ab');
    await page.fill('#prefix', '');
    await lists('a⏎b', 'ab', 'bulk/');
    assert.deepEqual(await typed(), ['', 'hex']);
    await page.fill('#prefix', '616');
    await page.selectOption('#prefix-encoding', 'text');
    await shows('#prefix-error', 'Enter hex as pairs');
    assert.deepEqual(await typed(), ['616', 'hex']);
    await page.fill('#prefix', '6162');
    await page.selectOption('#prefix-encoding', 'text');
    await lists('ab');
    assert.deepEqual(await typed(), ['ab', 'text']);
    assert.equal(await page.locator('#prefix-error').textContent(), '');
  });

  await part('the list can be used while it is read again', async () => {
    await page.goto(`${home}#/keys`);
    await lists('a⏎b', 'ab', 'bulk/');
    const held = [];
    await page.route('**/raftmap.v1.Map/ScanPage', (route) => held.push(route), { times: 1 });
    await page.locator('#keys-title').click();
    await page.keyboard.press('r');
    await until('the list is read again', () => held.length === 1);
    await page.locator('#keys .key', { hasText: 'bulk/' }).click();
    await lists('a⏎b', 'ab', 'bulk/', '1', '2');
    await held[0].continue();
    await page.locator('#keys:not([aria-busy])').waitFor();
    await lists('a⏎b', 'ab', 'bulk/', '1', '2');
    assert.equal(await page.locator('#keys-failure').textContent(), '');
  });

  await part('keys that differ in what is not seen look different', async () => {
    for (const key of ['see b', 'see b ', 'see\u00a0b', 'see\u200bb', 'see\u202eb', 'seén 語']) await cluster.command('put', key, 'x');
    await page.goto(`${home}#/keys?prefix=se`);
    await lists('see b', 'see b␠', 'see⟨U+00A0⟩b', 'see⟨U+200B⟩b', 'see⟨U+202E⟩b', 'seén 語');
  });
});
