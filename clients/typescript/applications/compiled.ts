// It is compiled with `--module commonjs`, and the default target and module resolution.

import { Value } from 'coracle-client';
import { startServer } from 'coracle-client/testing';

async function main(): Promise<void> {
  const server = await startServer();
  const coracle = server.client();
  await coracle.lock('a').run(({ fence }) => coracle.kv.put('a', Value.json([7]), { fence }));
  const text: string | undefined = (await coracle.kv.get('a'))?.value.text();
  if (text !== '[7]') throw new Error(`read ${String(text)}`);
  // @ts-expect-error An object is not a value.
  await coracle.kv.put('a', { a: 1 }).catch(() => undefined);
  await server.stop();
}

void main();
