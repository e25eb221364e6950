// The cluster view of the console: the same at every server, with a past.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { openBrowser, openPage } from './browser.js';
import { Cluster, until } from '../../clients/javascript/test/servers.js';

/** What the cards of the servers say, by server: `{ state, Lag, Log, ... }`. */
const cards = (page) => page.evaluate(() => Object.fromEntries([...document.querySelectorAll('.server')].map((card) => {
  const facts = [...card.querySelectorAll('dl > div:not([hidden])')].map((fact) => [...fact.children].map((part) => part.textContent));
  return [card.querySelector('h3').textContent, { state: card.querySelector('.badge').textContent, ...Object.fromEntries(facts) }];
})));

/** The same facts of each server, whose values do not change while nothing is written. */
function lasting(cards) {
  const facts = ['state', 'Term', 'Log', 'Applied', 'Lag', 'Version', 'Feature level'];
  return Object.entries(cards).map(([name, card]) => [name, ...facts.map((fact) => `${fact} ${card[fact]}`)].join(', ')).join('\n');
}

test('every server shows what the leader knows', async (context) => {
  // Another leader would not know how far a server is that it has never heard.
  const cluster = await Cluster.start(context, { flags: () => ['--client-auth', 'none', '--election-timeout-ms', '5000'] });
  const browser = await openBrowser(context);
  const pages = await Promise.all([1, 2, 3].map(async (id) => {
    const page = await openPage(browser);
    await page.goto(`https://${cluster.address(id)}/console/`);
    return page;
  }));
  const leader = await cluster.leader();
  const [here, dead] = [1, 2, 3].filter((id) => id !== leader);
  const isSame = async (pages, isExpected) => {
    const all = await Promise.all(pages.map(cards));
    return all.every((each) => lasting(each) === lasting(all[0])) && isExpected(all[0]);
  };
  await until('all show the same of all', () => isSame(pages, (cards) => Object.keys(cards).length === 3
    && Object.values(cards).every((card) => Number(card.Applied) > 0 && Number(card['Feature level']) > 0)));

  await cluster.kill(dead);
  for (let at = 0; at < 5; at += 1) await cluster.command('put', `key-${at}`, 'x');
  const running = [pages[leader - 1], pages[here - 1]];
  await until('both show how far the dead server lags', () => isSame(running, (cards) => {
    const card = cards[`Server ${dead}`];
    return card.state === 'offline' && Number(card.Lag) >= 5;
  }));
  await until('the name, the keys and the size are shown', async () => /^Cluster \w+: 5 keys.* on disk/.test(await running[1].textContent('#summary')));
  for (const page of pages) assert.deepEqual(page.faults, []);
});

test('the graphs have a past when the page opens', async (context) => {
  const cluster = await Cluster.start(context, { flags: () => ['--client-auth', 'none'] });
  const leader = await cluster.leader();
  const follower = [1, 2, 3].find((id) => id !== leader);
  const page = await openPage(await openBrowser(context));
  await page.goto(`https://${cluster.address(follower)}/console/`);
  /** When the first point of a graph is, in seconds of the day. */
  const firstOf = async (title) => {
    const plot = page.getByRole('slider', { name: `${title}, time` });
    await plot.press('Home');
    const [, ...clock] = /^(\d+):(\d+):(\d+): /.exec(await plot.getAttribute('aria-valuetext')) ?? [];
    return clock.reduce((sum, part) => 60 * sum + Number(part), 0);
  };
  await until('the servers have run for a while', async () => {
    await page.reload();
    await page.locator('.server').first().waitFor();
    const opened = await page.evaluate(() => {
      const at = new Date(performance.timeOrigin);
      return 3600 * at.getHours() + 60 * at.getMinutes() + at.getSeconds();
    });
    const titles = ['Commits per second', 'Read latency', 'Requests per second', 'Lag in entries'];
    const firsts = [];
    for (const title of titles) firsts.push(await firstOf(title));
    return firsts.every((first) => first > 0 && first <= opened - 3);
  });
  assert.deepEqual(page.faults, []);
});

test('the lines run forwards when another server takes over the page', async (context) => {
  const cluster = await Cluster.start(context);
  const page = await openPage(await openBrowser(context));
  await page.goto(await cluster.console(context));
  const shownServer = async () => Number(/Seen from server (\d)/.exec(await page.textContent('#subline'))[1]);
  /** The horizontal positions of the points of each line, by graph. */
  const lines = () => page.evaluate(() => Object.fromEntries([...document.querySelectorAll('.graph')].map((graph) => [
    graph.querySelector('h3').textContent,
    [...graph.querySelectorAll('path.line')].map((path) => path.getAttribute('d').slice(1).split('L').map(parseFloat)),
  ])));
  const requests = async () => (await lines())['Requests per second'].flat().length;
  await until('the graphs have a past', async () => await requests() >= 8);

  // The next server reports the last seconds again.
  const first = await shownServer();
  await cluster.kill(first);
  await until('another server is shown', async () => await shownServer() !== first);
  const before = await requests();
  await until('its measurements are drawn', async () => await requests() > before);
  for (const [title, runs] of Object.entries(await lines())) {
    for (const run of runs) assert.deepEqual(run, run.toSorted((a, b) => a - b), title);
  }
  assert.deepEqual(page.faults, []);
});
