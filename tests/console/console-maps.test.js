// Named maps in the console: each read, watch and write goes to the map that the user chose.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { writeFile } from 'node:fs/promises';
import { test } from 'node:test';
import { isDeepStrictEqual } from 'node:util';

import { assertUsable, openBrowser, openPage } from './browser.js';
import { Cluster, until } from '../../clients/javascript/test/servers.js';

const ANN = Buffer.from('ann').toString('base64url');

const tokenOf = (user) => JSON.parse(execFileSync(process.env.RAFTMAP_BIN, ['token', user, '--json'], { encoding: 'utf8' }));

test('the maps of the console', async (context) => {
  const [admin, clerk, tenant] = ['app', 'clerk', 'tenant'].map(tokenOf);
  const flags = async (folder) => {
    await writeFile(`${folder}/users.toml`, `
[roles.all]
read = [""]
write = [""]
maps."*" = { read = [""], write = [""] }
[roles.carts]
maps.carts = { read = [""], write = [] }
[roles.hall]
maps.bookings = { read = ["hall "], write = ["hall "] }
[users.tenant]
roles = ["hall"]
tokens = ["${tenant.hash}"]
[users.app]
roles = ["all"]
tokens = ["${admin.hash}"]
[users.clerk]
roles = ["carts"]
tokens = ["${clerk.hash}"]
`);
    return ['--client-auth', 'optional', '--users', `${folder}/users.toml`];
  };
  const cluster = await Cluster.start(context, { flags });
  const browser = await openBrowser(context);
  let page = null;

  const put = (map, key, value) => cluster.command('put', '--map', map, key, value);
  const read = async (map, key) => (await cluster.command('get', '--map', map, key)).trim();
  const texts = (selector) => page.locator(selector).allTextContents();
  const has = (selector, wanted) => until(`${selector} has ${wanted}`, async () => isDeepStrictEqual(await texts(selector), wanted));
  const shows = (selector, wanted) => until(`${selector} shows ${wanted}`, async () => (await texts(selector)).join().includes(wanted));
  const lists = (...keys) => has('#keys .key-name', keys);
  const offers = (...maps) => has('#map-choice option', ['(default)', ...maps]);
  const press = (name) => page.getByRole('button', { name, exact: true }).click();
  const save = async () => {
    await page.locator('#editor button[type=submit]').click();
    await page.locator('#editor').waitFor({ state: 'hidden' });
  };
  const go = (hash) => page.evaluate((hash) => { location.hash = hash; }, hash);
  const openByName = async (map) => {
    await press('Other map');
    await page.fill('#map-name', map);
    await press('Open');
  };

  /** A part of the test, with a page of its own. */
  const part = (name, run, { token } = admin) => context.test(name, async () => {
    page = await openPage(browser);
    await page.goto(`https://${cluster.address(1)}/console/#/keys`);
    await page.fill('#token', token);
    await page.keyboard.press('Enter');
    await page.locator('#sign-out').waitFor();
    await run();
    assert.deepEqual(page.faults, []);
    await page.context().close();
  });

  await put('', 'ann', 'in the default map');
  await until('named maps can be used', async () => (await put('carts', 'ann', '3 apples')) !== null);
  await put('carts', 'bob', '1 pear');
  await put('orders', '17', 'paid');

  await part('the chosen map is shown, watched, and kept in the URL', async () => {
    await offers('carts', 'orders');
    await lists('ann');
    await page.selectOption('#map-choice', 'carts');
    await lists('ann', 'bob');
    await put('carts', 'bea', '2 plums');
    await lists('ann', 'bea', 'bob');
    await page.fill('#prefix', 'a');
    await lists('ann');
    await page.locator('#keys .key').click();
    await shows('#value', '3 apples');
    await page.getByRole('link', { name: 'Cluster', exact: true }).click();
    await page.getByRole('link', { name: 'Keys', exact: true }).click();
    assert.equal(new URL(page.url()).hash, `#/keys?map=carts&prefix=a&key=${ANN}`);
    await page.reload();
    await shows('#value', '3 apples');
    assert.equal(await page.inputValue('#map-choice'), 'carts');
    await go(`#/keys?prefix=a&key=${ANN}`);
    await shows('#value', 'in the default map');
    assert.equal(await page.inputValue('#map-choice'), '');
  });

  await part('unsaved text and writes stay with their map', async () => {
    await go(`#/keys?key=${ANN}`);
    await shows('#value', 'in the default map');
    await press('Edit');
    await page.fill('#editor-value', 'a draft');
    await press('Cancel');
    await go(`#/keys?map=carts&key=${ANN}`);
    await shows('#value', '3 apples');
    await press('Edit');
    await shows('#editor', 'In the map carts');
    assert.equal(await page.inputValue('#editor-value'), '3 apples');
    await page.fill('#editor-value', '4 apples');
    await page.goBack();
    await shows('#value', 'in the default map');
    await put('carts', 'ann', '5 apples');
    await page.locator('#editor button[type=submit]').click();
    await page.getByRole('button', { name: /overwrite/i }).click();
    await shows('#value', '4 apples');
    assert.deepEqual([await read('carts', 'ann'), await read('', 'ann')], ['4 apples', 'in the default map']);
  });

  await part('a map is listed from its first key to its last', async () => {
    const map = 'Wägen & <b>/1?';
    await openByName(map);
    await shows('#keys-count', 'The map is empty.');
    await press('New key');
    await page.fill('#editor-key', 'ann');
    await page.fill('#editor-value', 'new');
    await save();
    await lists('ann');
    assert.equal(await read(map, 'ann'), 'new');
    await page.selectOption('#map-choice', '');
    await offers(map, 'carts', 'orders');
    await page.goBack();
    await press('Delete');
    await save();
    await shows('#keys-count', 'The map is empty.');
    await page.selectOption('#map-choice', '');
    await offers('carts', 'orders');
    await lists('ann');
    await openByName('x'.repeat(65));
    await shows('#keys-failure', 'the limit is 64');
    await lists();
    await press('Other map');
    await assertUsable(page);
  });

  await part('a user sees only the maps that the roles allow', async () => {
    await shows('#keys-failure', 'choose their map');
    await offers('carts');
    await page.selectOption('#map-choice', 'carts');
    await shows('#keys', 'bob');
    await openByName('orders');
    await shows('#keys-failure', 'You do not have permission');
    await lists();
  }, clerk);

  await part('a user with a part of a map finds its tuples, and is asked about a wrong one', async () => {
    for (const key of ['["hall",600]', '["loft",600]']) await cluster.command('put', '--map', 'bookings', '--tuple-keys', key, '1');
    await openByName('bookings');
    await page.fill('#prefix', '["hall"]');
    await lists('["hall",600]');
    await press('New key');
    await page.fill('#editor-key', 'hall 780');
    await page.fill('#editor-value', '2');
    await press('Create');
    await press('Use the tuple ["hall",780]');
    await lists('["hall",600]', '["hall",780]');
    await put('bookings', 'hall 00000000000000000780', '3');
    await shows('#value', '3');
  }, tenant);
});
