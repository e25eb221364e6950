// Ways into the console without a certificate in the browser.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { createInterface } from 'node:readline';
import { test } from 'node:test';

import { assertUsable, openBrowser, openPage } from './browser.js';
import { Cluster, until } from '../../clients/javascript/test/servers.js';

const shows = (page, selector, wanted) => until(`${selector} shows ${wanted}`, async () => {
  return (await page.locator(selector).allTextContents()).join().includes(wanted);
});

/** The address of the console that `raftmap dev` prints. The server runs until the test is over. */
async function startServer(context) {
  const server = spawn(process.env.RAFTMAP_BIN, ['dev', '--port', '0'], { stdio: ['ignore', 'pipe', 'inherit'] });
  context.after(() => server.kill());
  for await (const line of createInterface({ input: server.stdout })) {
    if (line.startsWith('Console: ')) return line.slice('Console: '.length);
  }
  throw new Error('the server printed no address');
}

test('the printed address opens the console, and only that', async (context) => {
  const url = await startServer(context);
  const browser = await openBrowser(context);
  const page = await openPage(browser);
  await page.goto(url);
  await shows(page, '#headline', 'leads in term');
  const token = url.split('#token=')[1];
  assert.ok(!(await page.evaluate(() => location.href)).includes(token), 'the token has left the address');
  await page.keyboard.press('n');
  await page.fill('#editor-key', 'greeting');
  await page.fill('#editor-value', 'hello');
  await page.locator('#editor button[type=submit]').click();
  await shows(page, '#value', 'hello');
  await page.reload();
  await shows(page, '#value', 'hello');
  assert.deepEqual(page.faults, []);

  const other = await openPage(browser);
  await other.goto(url.split('#')[0]);
  await shows(other, '#sign-in-why', 'requires authentication');
});

test('Back brings a page back as it was left, but only to its user', async (context) => {
  const url = await startServer(context);
  // A browser keeps no page of a server whose certificate it does not know, so this needs one without.
  const page = await openPage(await openBrowser(context, { ignoreDefaultArgs: ['--disable-back-forward-cache'] }));
  page.on('dialog', (dialog) => dialog.accept());
  const isKept = () => page.evaluate(() => window.isKept === true);
  /** Goes to another page of the server, and back. `meanwhile` runs in that page. */
  const leaveAndReturn = async (meanwhile = () => {}) => {
    await page.evaluate(() => { window.isKept = true; });
    await page.goto(new URL('/healthz', url).href);
    await page.evaluate(meanwhile);
    await page.goBack({ waitUntil: 'commit' });
  };

  await page.goto(url);
  await shows(page, '#headline', 'leads in term');
  await page.keyboard.press('n');
  await page.fill('#editor-key', 'draft');
  await page.fill('#editor-value', 'not saved');
  await leaveAndReturn();
  await page.locator('#editor-value').waitFor();
  assert.ok(await isKept());
  assert.equal(await page.inputValue('#editor-value'), 'not saved');

  // All that the tab knows of its user goes: a page that a user was seen on loads once more when it is refused.
  await leaveAndReturn(() => sessionStorage.clear());
  await shows(page, '#sign-in-why', 'requires authentication');
  assert.ok(!(await isKept()));
  assert.equal(await page.locator('#editor-value').count(), 0);
  assert.deepEqual(page.faults, []);
});

test('a browser without a certificate learns how to get in', async (context) => {
  const cluster = await Cluster.start(context);
  const page = await openPage(await openBrowser(context));
  await page.goto(`https://${cluster.address(1)}/console/`);
  await shows(page, '#sign-in-why', 'raftmap console');
  await assertUsable(page);
  // A link signs nobody in at a server with TLS.
  await page.goto(`https://${cluster.address(1)}/console/#token=somebody`);
  await page.reload();
  assert.equal(await page.evaluate(() => JSON.stringify({ ...sessionStorage }).includes('somebody')), false);
  assert.deepEqual(page.faults, []);
});

test('a page that is signed out is idle, and the printed address signs it in again', async (context) => {
  const url = await startServer(context);
  const page = await openPage(await openBrowser(context));
  await page.goto(url);
  await page.locator('#sign-out').click();
  await page.locator('#sign-in').waitFor();
  let calls = 0;
  page.on('request', () => { calls += 1; });
  // Only time can show that nothing happens.
  await page.waitForTimeout(2000);
  assert.ok(calls <= 4, `${calls} calls`);
  await page.goto(url);
  await shows(page, '#headline', 'leads in term');
  assert.ok(!(await page.evaluate(() => location.href)).includes('token'));
  assert.deepEqual(page.faults, []);
});
