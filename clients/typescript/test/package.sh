#!/bin/sh
# Builds the tarball, installs it into an empty directory, and compiles and runs a program there.
set -eu
client=$(cd "$(dirname "$0")/.." && pwd)
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

"$client/package" "$scratch" >/dev/null
cd "$scratch"
echo '{ "type": "module", "private": true }' >package.json
npm install --offline --no-audit --no-fund --loglevel=error ./coracle-client-*.tgz
[ "$(ls node_modules)" = coracle-client ]

cat >use.ts <<'PROGRAM'
import { Coracle, Value } from 'coracle-client';
import { startServer } from 'coracle-client/testing';

await using server = await startServer();
await using coracle = new Coracle({ url: server.url, env: {}, keepAlive: 'thread' });
await coracle.lock('a').run(({ fence }) => coracle.kv.put('a', Value.json([7]), { fence }));
const text: string | undefined = (await coracle.kv.get('a'))?.value.text();
if (text !== '[7]') throw new Error(`read ${text}`);
// @ts-expect-error An object is not a value.
await coracle.kv.put('a', { a: 1 }).catch(() => undefined);
PROGRAM
# The declarations must compile without Node's types, as in a project for browsers.
"$client/node_modules/.bin/tsc" --strict --module nodenext --target esnext --lib es2022,dom --skipDefaultLibCheck use.ts
node use.js
# Bundlers choose the ES modules.
node --conditions=module use.js
node --input-type=commonjs --eval "new (require('coracle-client').Coracle)({ env: {} })"
echo "the package works"
