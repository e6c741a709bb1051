// Hostile names and values on every screen: markup, right-to-left overrides, and text as long as its field allows.

import assert from 'node:assert/strict';
import { path, sees, withoutAuth } from './support/index.js';

const MARKUP = '<img src=x onerror=alert(1) data-injected>';
/** Makes the text after it run from right to left, up to the end of the enclosing isolate. */
const OVERRIDE = '\u202e';

/** Returns hostile text of `bytes` bytes, most of which is one word that cannot wrap at a space. */
function hostile(label, bytes) {
  const start = `${label}${MARKUP}"'&?#%${OVERRIDE}txet`;
  return start + 'W'.repeat(bytes - Buffer.byteLength(start));
}

/** The server removes the override from the names of recipes, so this has right-to-left letters instead. */
const NAME = `hostile${MARKUP}"'&?#%שלום`.padEnd(400, 'W');
const KEY = hostile('hostile-key', 512);
const VALUE = hostile('value', 10_000);

/**
 * Creates one object of each type. Returns the address of each screen, a text that it must show, and the button that
 * opens its dialog or editor, if it has one.
 */
async function seed(api) {
  const [holder, waiter] = [await api.session(hostile('holder', 128)), await api.session(hostile('waiter', 128))];
  const [owner, note] = [hostile('owner', 128), hostile('note', 256)];
  for (const session of [holder, waiter]) {
    const claim = path`session=${session}&owner=${owner}&note=${note}&wait=1ms&keep=true`;
    await api.post(path`/v1/locks/${NAME}/acquire?` + claim);
    await api.post(path`/v1/semaphores/${NAME}/acquire?limit=1&` + claim);
    await api.post(path`/v1/elections/${NAME}/campaign?session=${session}&owner=${owner}&wait=1ms&keep=true`, VALUE);
  }
  await api.post(`/v1/sessions/${holder}/renew`, { progress: { percent: 50, note } });
  await api.put(path`/v1/kv/${KEY}?session=${holder}`, VALUE, { 'content-type': 'text/html' });

  const message = { value: VALUE, group: hostile('group', 128), headers: { note } };
  await api.post(path`/v1/queues/${NAME}/messages?batch=true`, { items: [message, message] });
  const [{ id, receipt }] = (await api.post(path`/v1/queues/${NAME}/receive`)).items;
  await api.post(path`/v1/queues/${NAME}/nack?receipt=${receipt}&fatal=true&reason=${hostile('reason', 256)}`);
  // A full queue is critical, so the overview lists it before the warnings that other tests have left.
  await api.put(path`/v1/queues/${NAME}`, { max_length: 1 });

  await api.put(path`/v1/services/${NAME}/instances/${NAME.slice(0, 100)}?session=${holder}`, {
    address: '10.0.0.1',
    port: 80,
    zone: hostile('zone', 64),
    version: hostile('version', 64),
    tags: [hostile('tag', 64)],
    meta: { [hostile('meta', 64)]: hostile('meta', 2000) },
  });
  // `>` is a wildcard in topic patterns.
  const topic = NAME.replace('>', '');
  await api.put(path`/v1/topics/${topic}/subscriptions/${topic.slice(0, 100)}`, {});
  await api.post(path`/v1/topics/${topic}/messages?key=${hostile('key', 128).replace('>', '')}`, VALUE);
  await api.put(path`/v1/schedules/${NAME}`, { every: '366d', topic, message: { value: VALUE } });
  await api.post(path`/v1/schedules/${NAME}/trigger`);
  await api.post(path`/v1/rates/${NAME}/take?rate=1/1h`);

  const start = 'hostile<img src=x';
  return [
    ['#/overview', start],
    ...['locks', 'semaphores', 'elections', 'queues', 'schedules', 'rates', 'services', 'topics'].map((it) => [
      `#/${it}?contains=hostile`,
      start,
    ]),
    ['#/keys?contains=hostile-key', 'hostile-key<img'],
    ['#/sessions', 'holder<img'],
    ['#/events', start],
    [path`#/locks/${NAME}`, 'note<img', /^Break/],
    [path`#/semaphores/${NAME}`, 'owner<img'],
    [path`#/elections/${NAME}`, 'value<img'],
    [path`#/queues/${NAME}`, 'value<img', 'Pause'],
    [path`#/queues/${NAME}/${id}`, 'reason<img', 'Retry'],
    [path`#/queues/${NAME}?state=dead`, 'reason<img', 'Send message'],
    [path`#/schedules/${NAME}`, 'value<img', 'Trigger'],
    [path`#/rates/${NAME}`, 'is used up', 'Reset'],
    [path`#/services/${NAME}`, 'zone<img'],
    [path`#/services/${NAME}/${NAME.slice(0, 100)}`, 'meta<img', /^Drain/],
    [path`#/keys/${KEY}`, 'value<img', 'Edit'],
    [path`#/topics/${topic}`, 'value<img', 'Publish message'],
    [path`#/topics/${topic}/subscriptions/${topic.slice(0, 100)}`, 'behind', 'Seek'],
    [`#/sessions/${holder}`, 'hostile-key<img'],
    [path`#/events?family=queues&name=${NAME}`, 'reason<img'],
  ];
}

/** Runs in the page, and describes what user text has done to it. */
function findDamage(override) {
  const damage = [];
  const describe = (element) => `<${element.localName} class="${element.getAttribute('class') ?? ''}">`;
  if (document.querySelector('[data-injected]')) damage.push('markup became an element');
  const width = document.documentElement.clientWidth;
  if (document.documentElement.scrollWidth > width) {
    const widest = [...document.querySelectorAll('main *')].findLast((it) => it.getBoundingClientRect().right > width);
    damage.push(`the page scrolls sideways, to ${widest && describe(widest)}`);
  }
  const dialog = document.querySelector('dialog');
  if (dialog && dialog.scrollWidth > dialog.clientWidth) damage.push('the dialog scrolls sideways');
  const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
  while (texts.nextNode()) {
    const { data, parentElement: parent, nextSibling } = texts.currentNode;
    if (!data.includes(override)) continue;
    const { unicodeBidi, display } = getComputedStyle(parent);
    if (nextSibling || (display === 'inline' && !/isolate|plaintext/.test(unicodeBidi))) {
      damage.push(`an override in ${describe(parent)} can reverse the text after it`);
    }
  }
  return damage;
}

withoutAuth('user text stays text, and fits a phone on every screen', async ({ api, cluster, open }) => {
  const screens = await seed(api);
  // An address can carry a name that is far longer than any that the server accepts.
  const sections = ['locks', 'queues', 'services', 'keys', 'topics', 'sessions'];
  screens.push(...sections.map((section) => [path`#/${section}/${VALUE}`, /\S/]), [path`#/events?name=${VALUE}`, /\S/]);

  const page = await open('#/nowhere', { width: 360 });
  const found = [];
  async function inspect(where) {
    for (const damage of await page.evaluate(findDamage, OVERRIDE)) found.push(`${where}: ${damage}`);
  }
  for (const [address, text, button] of screens) {
    await page.goto(`${cluster.url}/${address}`);
    await sees(page.locator('main[aria-busy=false]'), text);
    await inspect(address.slice(0, 40));
    if (button) {
      await page.getByRole('main').getByRole('button', { name: button }).first().click();
      await page.locator('dialog, textarea').first().waitFor();
      await inspect(`${address.slice(0, 40)} after ${button}`);
    }
    // The next screen's text must not be mistaken for this one's.
    await page.goto(`${cluster.url}/#/nowhere`);
    await sees(page, 'no page at this address');
  }
  assert.deepEqual(found, []);
});
