// Runs every test file in one process, so that they share the browser and the clusters.
// To run one file: node --test-reporter=spec tests/locks.test.js

import { readdirSync } from 'node:fs';
import { describe } from 'node:test';
import './support/index.js';

const files = readdirSync(new URL('.', import.meta.url), { recursive: true });
for (const file of files.filter((name) => name.endsWith('.test.js')).sort()) {
  describe(file, () => import(`./${file}`));
}
