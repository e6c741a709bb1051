import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { readdirSync } from 'node:fs';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { PATIENCE, server } from './setup.js';

const folder = new URL('../build/examples/', import.meta.url);
const examples = readdirSync(folder);
assert.ok(examples.length > 0);

for (const name of examples) {
  test(`the example ${name} passes its own checks`, async () => {
    const options = { env: { CORACLE_URL: server.url }, timeout: PATIENCE };
    await promisify(execFile)(process.execPath, [fileURLToPath(new URL(name, folder))], options);
  });
}
