import js from '@eslint/js';
import { defineConfig } from 'eslint/config';
import tseslint from 'typescript-eslint';

const NODE_GLOBALS = 'AbortController AbortSignal Buffer URL btoa console fetch performance process';

function globals(names) {
  return Object.fromEntries(names.split(' ').map((name) => [name, 'readonly']));
}

export default defineConfig(
  { ignores: ['dist/', 'build/', 'src/generated/'] },
  js.configs.recommended,
  { files: ['**/*.{js,cjs,mjs}'], languageOptions: { globals: globals(NODE_GLOBALS) } },
  {
    files: ['applications/*.test.js'],
    languageOptions: { sourceType: 'commonjs', globals: globals('afterAll beforeAll expect jest test') },
  },
  // Their types are checked against the installed package.
  { files: ['applications/*.{ts,cts,mts}'], extends: [tseslint.configs.strict] },
  {
    files: ['**/*.ts'],
    ignores: ['applications/*'],
    extends: [tseslint.configs.strictTypeChecked],
    languageOptions: {
      parserOptions: { project: ['tsconfig.json', 'tsconfig.programs.json'], tsconfigRootDir: import.meta.dirname },
    },
    rules: {
      '@typescript-eslint/no-confusing-void-expression': ['error', { ignoreArrowShorthand: true }],
      '@typescript-eslint/restrict-template-expressions': ['error', { allowNumber: true }],
    },
  },
);
