// Who a page of the console is shown to: by a token, or by a client's certificate.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { writeFile } from 'node:fs/promises';
import { test } from 'node:test';

import { assertUsable, openBrowser, openPage } from './browser.js';
import { Cluster, until } from '../../clients/javascript/test/servers.js';

const shows = (page, selector, wanted) => until(`${selector} shows ${wanted}`, async () => {
  return (await page.locator(selector).allTextContents()).join().includes(wanted);
});

test('a token opens what its user may see and change', async (context) => {
  const { token, hash } = JSON.parse(execFileSync(process.env.RAFTMAP_BIN, ['token', 'ann', '--json'], { encoding: 'utf8' }));
  const users = (tokens) => `
[roles.shop]
read = ["shop/"]
write = ["shop/"]
[roles.all]
read = [""]
write = [""]
[users.ann]
roles = ["shop"]
tokens = [${tokens}]
[users.app]
roles = ["all"]
`;
  const flags = async (folder) => {
    await writeFile(`${folder}/users.toml`, users(`"${hash}"`));
    return ['--client-auth', 'optional', '--users', `${folder}/users.toml`];
  };
  const cluster = await Cluster.start(context, { flags });
  await cluster.command('put', 'shop/lamp', 'brass');
  await cluster.command('put', 'secret', 'x');
  const page = await openPage(await openBrowser(context));
  const signIn = async (text) => {
    await page.fill('#token', text);
    await page.keyboard.press('Enter');
  };
  /** What of the token is kept: in this tab, and beyond it. */
  const stored = () => page.evaluate(() => ({
    here: JSON.stringify({ ...sessionStorage }),
    beyond: JSON.stringify([{ ...localStorage }, document.cookie, location.href]),
  }));
  const isStored = async (isHere) => {
    const { here, beyond } = await stored();
    assert.equal(here.includes(token), isHere);
    assert.ok(!beyond.includes(token));
  };

  await page.goto(`https://${cluster.address(1)}/console/`);
  await shows(page, '#sign-in-why', 'This server requires authentication.');
  await assertUsable(page);
  await signIn(`${token.slice(0, -4)}AAAA`);
  await shows(page, '#sign-in-error', 'The server does not know this token.');
  await isStored(false);

  await signIn(token);
  await shows(page, '#headline', 'leads in term');
  await page.reload();
  await shows(page, '#headline', 'leads in term');
  await page.keyboard.press('2');
  await shows(page, '#keys-failure', 'You do not have permission to do this.');
  await page.fill('#prefix', 'shop/');
  await shows(page, '#keys', 'shop/lamp');
  await page.locator('#new-key').click();
  await page.fill('#editor-key', 'secret');
  await page.fill('#editor-value', 'changed');
  await page.locator('#editor button[type=submit]').click();
  await shows(page, '#editor', 'The write was not applied.');
  await page.fill('#editor-key', 'shop/chair');
  await page.locator('#editor button[type=submit]').click();
  await page.locator('#editor').waitFor({ state: 'hidden' });
  assert.equal(await cluster.command('get', 'shop/chair'), 'changed');
  assert.equal(await cluster.command('get', 'secret'), 'x');

  await isStored(true);
  await page.locator('#sign-out').click();
  await page.locator('#sign-in').waitFor();
  await isStored(false);
  await signIn(token);
  await page.locator('#sign-out').waitFor();
  await writeFile(cluster.file('users.toml'), users(''));
  await shows(page, '#sign-in-error', 'Your token is no longer valid.');
  await isStored(false);
  assert.deepEqual(page.faults, []);
});

test('a user finds nothing of the one before', async (context) => {
  const tokenOf = (name) => JSON.parse(execFileSync(process.env.RAFTMAP_BIN, ['token', name, '--json'], { encoding: 'utf8' }));
  const [ann, bob] = ['ann', 'bob'].map(tokenOf);
  const users = (tokensOfAnn) => `
[roles.all]
read = [""]
write = [""]
[users.ann]
roles = ["all"]
tokens = [${tokensOfAnn}]
[users.bob]
roles = []
tokens = ["${bob.hash}"]
[users.app]
roles = ["all"]
`;
  const flags = async (folder) => {
    await writeFile(`${folder}/users.toml`, users(`"${ann.hash}"`));
    return ['--client-auth', 'optional', '--users', `${folder}/users.toml`];
  };
  const cluster = await Cluster.start(context, { flags });
  await cluster.command('put', 'shop/lamp', 'brass');
  const page = await openPage(await openBrowser(context));
  const signIn = async ({ token }) => {
    await page.locator('#sign-in').waitFor();
    await page.fill('#token', token);
    await page.keyboard.press('Enter');
    await page.locator('#sign-out').waitFor();
  };
  /** Looks at a key in two steps, and begins to write another one. */
  const useKeys = async () => {
    await page.keyboard.press('2');
    await page.fill('#prefix', 'shop/');
    await page.locator('#keys .key', { hasText: 'shop/lamp' }).click();
    await shows(page, '#value', 'brass');
    await page.keyboard.press('n');
    await page.fill('#editor-value', 'a draft');
  };
  /** Nothing of that is in the page, shown or hidden, in its fields or its address. */
  const assertForgotten = async (when) => {
    const all = await page.evaluate(() => [
      document.documentElement.outerHTML, location.href, document.title,
      ...Array.from(document.querySelectorAll('input, textarea'), (field) => field.value),
    ].join('\n'));
    for (const trace of ['shop', 'lamp', 'brass', 'a draft']) assert.ok(!all.includes(trace), `${trace} ${when}`);
  };

  await page.goto(`https://${cluster.address(1)}/console/`);
  await signIn(ann);
  await useKeys();
  await page.locator('#editor .cancel').click();
  await page.locator('#sign-out').click();
  await page.locator('#sign-in').waitFor();
  await assertForgotten('after the sign-out');
  await signIn(bob);
  await assertForgotten('when another user signed in');
  for (const step of [1, 2]) {
    await page.goBack();
    await until('the page of this user', async () => (await page.evaluate(() => location.hash)) === '#/cluster');
    await assertForgotten(`${step} steps back`);
  }

  await page.locator('#sign-out').click();
  await signIn(ann);
  await useKeys();
  await writeFile(cluster.file('users.toml'), users(''));
  await shows(page, '#sign-in-error', 'Your token is no longer valid.');
  await assertForgotten('after the session ended');
  assert.deepEqual(page.faults, []);
});

test('who shows the certificate of a client needs no token', async (context) => {
  const cluster = await Cluster.start(context);
  const origin = `https://${cluster.address(1)}`;
  const [certPath, keyPath] = ['pem', 'key'].map((kind) => `${cluster.certs}/app.${kind}`);
  const page = await openPage(await openBrowser(context), { clientCertificates: [{ origin, certPath, keyPath }] });
  await page.goto(`${origin}/console/`);
  await shows(page, '#headline', 'leads in term');
  assert.ok(await page.locator('#sign-in').isHidden());
  await page.keyboard.press('n');
  await page.fill('#editor-key', 'greeting');
  await page.fill('#editor-value', 'hello');
  await page.locator('#editor button[type=submit]').click();
  await shows(page, '#value', 'hello');
  assert.deepEqual(page.faults, []);
});
