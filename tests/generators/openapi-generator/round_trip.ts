// Sends values through the generated TypeScript client, and checks what comes back.

import { deepStrictEqual, rejects } from 'node:assert';

import * as api from './client';

const text = 'blue "é"\n';
const document = { to: 'ann', ids: [1, 2] };
const binary = Buffer.from([0, 255, 10, 13, 128]);
const raw = [Buffer.from(text), Buffer.from('{"to": "ann"}'), binary];
const typed = [{ value: text }, { value: document }, { valueBase64: binary.toString('base64') }];
const all = [...raw, text, document, binary];

/** The generator renames the fields of a typed response, but not those of one that can also be a raw value. */
function value(item: { value?: unknown; valueBase64?: string; value_base64?: string }): unknown {
  const encoded = item.valueBase64 ?? item.value_base64;
  return encoded === undefined ? item.value : Buffer.from(encoded, 'base64');
}

async function main(): Promise<void> {
  const config = new api.Configuration({ basePath: process.env.CORACLE_URL });
  const [keys, queues, topics] = [new api.KeysApi(config), new api.QueuesApi(config), new api.TopicsApi(config)];

  for (const bytes of raw) {
    const body = new Blob([bytes]);
    await keys.kvPut({ key: 'app/raw', body });
    deepStrictEqual(value(await keys.kvGet({ key: 'app/raw', format: 'json' })), bytes);
    await queues.queuesMessagesCreate({ name: 'jobs', body });
    await topics.topicsMessagesCreate({ topic: 'events', body });
  }
  const sent = await queues.queuesSendBatch({ name: 'jobs', queueSendMany: { items: typed } });
  deepStrictEqual(sent.items.length, 3);
  deepStrictEqual((await queues.queuesReceive({ name: 'jobs', max: 10 })).items.map(value), all);
  await topics.topicsPublishBatch({ topic: 'events', publishBatch: { items: typed } });
  deepStrictEqual((await topics.topicsMessagesList({ topic: 'events', after: 0 })).items.map(value), all);

  const barrier = await new api.BarriersApi(config).barriersPut({ name: 'step', barrierSpec: { kind: 'cyclic', parties: 2 } });
  deepStrictEqual(barrier.parties, 2);
  await rejects(keys.kvGet({ key: 'missing' }), (error: api.ResponseError) => error.response.status === 404);
}

void main();
