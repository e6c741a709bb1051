// Checks in a real browser that a stored value cannot be loaded as code, although it shares the console's origin.

import assert from 'node:assert/strict';
import { PLAIN_HOST, withoutAuth } from './support/index.js';

const SCRIPT = 'globalThis.ran = true; globalThis.postMessage("ran");';
const STYLE = 'html { --applied: yes }';
const TYPES = [
  'text/javascript',
  'Application/X-JavaScript ;charset=utf-8',
  'text/plain;a=b, text/javascript',
  'text/css',
  'text/plain;a=b, TEXT/CSS',
  'application/x-unknown-content-type',
  '*/*',
];

// Over plain HTTP to any host but loopback, the browser sends no Sec-Fetch headers.
for (const host of ['127.0.0.1', PLAIN_HOST]) {
  withoutAuth(`a page at ${host} cannot load a stored value as code`, async ({ api, cluster, open, problems }) => {
    const url = cluster.url.replace('127.0.0.1', host);
    // This document has no content security policy, so only the value's own headers protect it.
    const page = await open('livez', { url });
    const load = (script, style, json) => page.evaluate(loadEveryWay, { script, style, json });

    for (const [index, type] of TYPES.entries()) {
      const [script, style, json] = ['js', 'css', 'json'].map((kind) => `/v1/kv/code.${host}.${index}.${kind}`);
      await api.put(script, SCRIPT, { 'content-type': type });
      await api.put(style, STYLE, { 'content-type': type });
      await api.put(json, '{}', { 'content-type': 'application/json' });
      assert.deepEqual(await load(script, style, json), [], type);
      assert.equal(await page.evaluate(fetchedType, script), type);
    }

    // The same attempts succeed when the node's protection is taken away.
    const files = { js: ['text/javascript', SCRIPT], css: ['text/css', STYLE], json: ['application/json', '{}'] };
    await page.context().route('**/control.*', (route) => {
      const [contentType, body] = files[route.request().url().split('.').pop()];
      return route.fulfill({ contentType, body });
    });
    const loaded = await load('/control.js', '/control.css', '/control.json');
    const expected = ['script', 'module', 'JSON module', 'worker', 'module worker', 'importScripts', 'style sheet'];
    assert.deepEqual(
      loaded.filter((way) => way !== 'service worker'),
      expected,
    );

    // The browser logs each load that it refuses.
    const unexpected = problems(page)
      .splice(0)
      .filter((problem) => !/MIME type|importScripts/.test(problem));
    assert.deepEqual(unexpected, []);
  });
}

async function fetchedType(url) {
  return (await fetch(url, { headers: { 'Coracle-Console': '1' } })).headers.get('content-type');
}

/** Runs in the page, and returns the ways of loading that succeeded. */
async function loadEveryWay({ script, style, json }) {
  const element = (tag, properties) =>
    new Promise((onload, onerror) => {
      document.head.append(Object.assign(document.createElement(tag), properties, { onload, onerror }));
    });
  const worker = (url, options) =>
    new Promise((onmessage, onerror) => Object.assign(new Worker(url, options), { onmessage, onerror }));
  const importer = new Blob([`importScripts('${location.origin}${script}')`], { type: 'text/javascript' });
  const ways = {
    script: () => element('script', { src: script }),
    module: () => import(script),
    'JSON module': () => import(json, { with: { type: 'json' } }),
    worker: () => worker(script),
    'module worker': () => worker(script, { type: 'module' }),
    importScripts: () => worker(URL.createObjectURL(importer)),
    'service worker': () =>
      navigator.serviceWorker.register(script).catch((error) => {
        // An error from evaluating the script means that the browser ran it.
        if (!error.message.includes('evaluation')) throw error;
      }),
    'style sheet': async () => {
      await element('link', { rel: 'stylesheet', href: style }).catch(() => {});
      if (!getComputedStyle(document.documentElement).getPropertyValue('--applied')) throw new Error('not applied');
    },
  };
  const results = await Promise.allSettled(Object.values(ways).map(async (attempt) => attempt()));
  return Object.keys(ways).filter((_, index) => results[index].status === 'fulfilled');
}
