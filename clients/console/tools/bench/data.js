// The benchmark's data set, and the writes that run throughout the measurements.

import http from 'node:http';

const KEYS_PER_TRANSACTION = 128;
const KEYS_PER_FOLDER = 1000;
const LOCKS_PER_SESSION = 10;
const OBJECTS = 20;
const IN_FLIGHT_MAX = 256;

const padded = (number, digits) => String(number).padStart(digits, '0');
const lockName = (index) => `lock-${padded(index, 5)}`;
const keyName = (index) => `folder-${padded(Math.floor(index / KEYS_PER_FOLDER), 4)}/key-${padded(index, 7)}`;

/** Stores the locks and keys, and 20 each of queues, topics and services. Returns the ID of a session for `startLoad`. */
export async function seed(api, { locks, keys }) {
  await inParallel(Math.ceil(keys / KEYS_PER_TRANSACTION), (batch) => {
    const first = batch * KEYS_PER_TRANSACTION;
    const length = Math.min(KEYS_PER_TRANSACTION, keys - first);
    const then = Array.from({ length }, (_, index) => ({ op: 'put', key: keyName(first + index), value: 'initial' }));
    return api.post('/v1/txn', { then });
  });
  await inParallel(Math.ceil(locks / LOCKS_PER_SESSION), async (worker) => {
    const session = await api.session(`worker-${worker}`);
    for (let index = worker * LOCKS_PER_SESSION; index < Math.min(locks, (worker + 1) * LOCKS_PER_SESSION); index++) {
      await api.post(`/v1/locks/${lockName(index)}/acquire?session=${session}&owner=worker-${worker}`);
    }
  });
  await inParallel(OBJECTS, async (index) => {
    await api.put(`/v1/queues/queue-${index}`, {});
    for (let count = 0; count < 100; count++) await api.post(`/v1/queues/queue-${index}/messages`, `job ${count}`);
    await api.put(`/v1/topics/topic-${index}`, { max_messages: 1000 });
    await api.put(`/v1/topics/topic-${index}/subscriptions/reader`, {});
    await api.put(`/v1/services/service-${index}/instances/first?ttl=1h`, { address: '10.0.0.1', port: 8080 });
  });
  return api.session('worker-load');
}

async function inParallel(count, task) {
  let next = 0;
  const work = async () => {
    while (next < count) await task(next++);
  };
  await Promise.all(Array.from({ length: 32 }, work));
}

/** Returns the steps of one round of writes. Each causes at least one event, and together they touch every screen. */
function round(number, session, keys) {
  const object = number % OBJECTS;
  const lock = `/v1/locks/lock-busy-${number % 1000}`;
  const put = (offset) => ['PUT', `/v1/kv/${keyName(((number * 3 + offset) * 7919) % keys)}`, `value ${number}`];
  return [
    put(0),
    ['POST', `${lock}/acquire?session=${session}`],
    put(1),
    ['POST', `/v1/queues/queue-${object}/messages`, `job ${number}`],
    ['POST', `/v1/queues/queue-${object}/receive?ack=true`],
    put(2),
    ['POST', `/v1/topics/topic-${object}/messages`, `event ${number}`],
    ['POST', `/v1/services/service-${object}/instances/first/renew?weight=${1 + (number % 97)}`],
    ['POST', `${lock}/release?session=${session}`],
  ];
}

/**
 * Sends `rate` writes a second to `url` until `stop` is called. `completed` and `failed` count them. If the cluster
 * cannot keep up, writes are left out, so compare `completed` with the rate.
 */
export function startLoad(url, { rate, session, keys }) {
  // `fetch` would take several times as much CPU away from the nodes.
  const agent = new http.Agent({ keepAlive: true });
  const load = { completed: 0, failed: 0, lastFailure: undefined, stop };
  const send = ([method, target, body]) =>
    new Promise((resolve) => {
      const finish = (failure) => {
        if (failure) Object.assign(load, { failed: load.failed + 1, lastFailure: `${method} ${target}: ${failure}` });
        else load.completed++;
        resolve();
      };
      const request = http.request(url + target, { method, agent }, (response) => {
        response.resume();
        finish(response.statusCode >= 300 && response.statusCode);
      });
      request.on('error', finish).end(body);
    });

  const [start, writesPerRound] = [performance.now(), round(0, session, keys).length];
  let [rounds, inFlight] = [0, 0];
  async function runRound(number) {
    inFlight++;
    for (const step of round(number, session, keys)) await send(step);
    inFlight--;
  }
  const timer = setInterval(() => {
    for (const due = (((performance.now() - start) / 1000) * rate) / writesPerRound; rounds < due; rounds++) {
      if (inFlight < IN_FLIGHT_MAX) runRound(rounds);
    }
  }, 5);

  function stop() {
    clearInterval(timer);
    agent.destroy();
  }
  return load;
}
