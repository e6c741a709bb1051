import js from '@eslint/js';
import globals from 'globals';

export default [
  { ignores: ['build/'] },
  js.configs.recommended,
  { rules: { eqeqeq: ['error', 'always', { null: 'ignore' }], 'no-var': 'error', 'prefer-const': 'error' } },
  { files: ['src/**'], languageOptions: { globals: globals.browser } },
  // Tests and tools run in Node.js, and pass some of their functions to the browser.
  { ignores: ['src/**'], languageOptions: { globals: { ...globals.node, ...globals.browser } } },
];
