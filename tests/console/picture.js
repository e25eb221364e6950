// Takes the README's picture of the console: three servers under load, after their leader was killed.
//
//   RAFTMAP_BIN=target/release/raftmap CHROMIUM=/usr/bin/chromium node tests/console/picture.js docs/pictures/console.png
//   pngquant --force --nofs --ext .png docs/pictures/console.png

import { setTimeout as sleep } from 'node:timers/promises';

import { openBrowser, openPage } from './browser.js';
import { Cluster, until } from '../../clients/javascript/test/servers.js';

const [path] = process.argv.slice(2);
if (!path) throw new Error('name the file of the picture');

const ends = [];
const context = { after: (end) => ends.unshift(end) };
try {
  const cluster = await Cluster.start(context);
  const load = cluster.command('bench', '--seconds', '70', '--mix', '60/40', '--rate', '600', '--keys', '1000', '--clients', '16');
  const page = await openPage(await openBrowser(context), { viewport: { width: 1280, height: 1440 } });
  await page.goto(await cluster.console(context));
  // The graphs show one minute.
  await sleep(42_000);
  await cluster.kill(await cluster.leader());
  await sleep(20_000);
  await until('the next leader is shown', async () => /leads in term/.test(await page.textContent('#headline')));
  await page.screenshot({ path });
  await load;
} finally {
  for (const end of ends) await end();
}
