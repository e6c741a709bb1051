// Numbers, values and commands stay exact. These tests need no browser.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { test } from 'node:test';
import { curl, quote } from '../src/api/curl.js';
import { parseJson, path } from '../src/api/http.js';
import { href, parseRoute } from '../src/router.js';
import { count } from '../src/ui/format.js';
import { indentJson } from '../src/ui/value.js';

const AWKWARD = [
  'a b',
  "it's",
  '$(true) `true` "x" \\',
  'a/b?c=d&e#f',
  '100%',
  '%41',
  'a+b',
  '锁😀',
  '-x',
  '@file',
  'a\nb',
];

test('an integer that JavaScript would round keeps its digits', () => {
  const parsed = parseJson(
    '{"a":18446744073709551615,"b":9007199254740991,"c":"\\" 9007199254740993","d":0.12345678901234567}',
  );
  assert.deepEqual(parsed, {
    a: '18446744073709551615',
    b: 2 ** 53 - 1,
    c: '" 9007199254740993',
    d: Number('0.12345678901234567'),
  });
  assert.equal(count(parsed.a), '18,446,744,073,709,551,615');
});

test('indenting JSON changes only the whitespace between tokens', () => {
  assert.equal(
    indentJson('{"a": [1.10,1e400],"b,":"\\" {x}: ","c":{}}'),
    '{\n  "a": [\n    1.10,\n    1e400\n  ],\n  "b,": "\\" {x}: ",\n  "c": {}\n}',
  );
  for (const text of ['{not: json}', '[section]\nkey = 1', '12']) assert.equal(indentJson(text), text);
});

test('a name survives the address and the shell', () => {
  for (const name of AWKWARD) {
    const route = parseRoute(new URL(href(['locks', name], { contains: name }), 'http://localhost').hash);
    assert.deepEqual([route.path, route.params.get('contains')], [[name], name]);
    assert.equal(execFileSync('sh', ['-c', `printf %s ${quote(name)}`], { encoding: 'utf8' }), name);
  }
});

test('a body with invisible characters reaches curl unchanged, and the command has none', () => {
  const body = '\ufeffa\r\n\tb\u202e\u001b[0m';
  const command = curl({ method: 'PUT', path: 'v1/kv/a', body }, false);
  assert.match(command, /^[ -~]+$/);
  assert.equal(execFileSync('sh', ['-c', `curl() { cat; }; ${command}`], { encoding: 'utf8' }), body);
});

test('a name that would address another resource is rejected', () => {
  for (const name of ['', '.', '..']) assert.throws(() => path`v1/locks/${name}`, /not a valid name/);
});
