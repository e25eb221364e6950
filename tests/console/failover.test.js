// `raftmap console` with one endpoint, while servers fail.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { openBrowser, openPage } from './browser.js';
import { Cluster, until } from '../../clients/javascript/test/servers.js';

/** A page of `raftmap console`, which is told only the address of server 2. */
async function openConsole(context) {
  const cluster = await Cluster.start(context);
  const addresses = cluster.addresses;
  cluster.addresses = [cluster.address(2)];
  const url = await cluster.console(context).finally(() => { cluster.addresses = addresses; });
  const page = await openPage(await openBrowser(context));
  const shows = (selector, wanted) => until(`${selector} shows ${wanted}`, async () => (await page.textContent(selector)).includes(wanted));
  return { cluster, url, page, shows };
}

test('the console moves on to other members, and says when none is left', async (context) => {
  const { cluster, url, page, shows } = await openConsole(context);
  // No page has asked for the members yet.
  await cluster.kill(2);
  await page.goto(url);
  await shows('#figure-voters', '2 of 3');
  await shows('#subline', 'Server 2 is offline.');
  assert.equal(await page.locator('.server .address').nth(1).getAttribute('href'), `https://${cluster.address(2)}/console/`);
  await Promise.all([cluster.kill(1), cluster.kill(3)]);
  await shows('#headline', 'This page reaches no server');
  await shows('#figure-voters', '? of 3');
  await page.keyboard.press('2');
  await shows('#keys-failure', 'The server did not respond.');
  assert.deepEqual(page.faults, []);
});

test('events name the servers that hang or die, in plain words', async (context) => {
  const { cluster, url, page, shows } = await openConsole(context);
  await page.goto(url);
  await shows('#figure-voters', '3 of 3');
  await shows('#subline', 'Seen from server 2.');
  cluster.signal(2, 'SIGSTOP');
  await shows('#all-events', 'instead of server 2.');
  await shows('#all-events', 'Server 2 is offline.');
  const here = await until('another server is used', async () => /Seen from server ([13])/.exec(await page.textContent('#subline'))?.[1]);
  const other = 4 - Number(here);
  await cluster.kill(other);
  await shows('#all-events', `Server ${other} is offline.`);
  await shows('#all-events', 'There is no leader.');
  assert.doesNotMatch(await page.textContent('#all-events'), /Server 2 is back|Server [13] responds again/);
  assert.doesNotMatch(await page.textContent('#view-cluster') + await page.textContent('#all-events'), /rustls|close_notify|os error/);
  cluster.signal(2, 'SIGCONT');
  await shows('#all-events', 'Server 2 is back after');
  assert.deepEqual(page.faults, []);
});
