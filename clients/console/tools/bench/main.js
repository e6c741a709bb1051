// The console's benchmark. It needs Linux, because it reads the CPU time of the nodes from /proc.

import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { cpus } from 'node:os';
import { setTimeout } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { launchBrowser, newProfile } from '../../tests/support/browser.js';
import { startCluster } from '../../tests/support/cluster.js';
import { until } from '../../tests/support/wait.js';
import { seed, startLoad } from './data.js';

const DEFAULTS = { locks: 10_000, keys: 1_000_000, rate: 1000, rounds: 3, seconds: 2 };
const USAGE = `Usage: CORACLE_BIN=target/release/coracle clients/console/bench [OPTIONS] [SCREEN...]

Starts three nodes, fills them, and writes to the leader while a browser opens each screen on a follower.

  --locks N     Number of held locks (${DEFAULTS.locks})
  --keys N      Number of keys (${DEFAULTS.keys})
  --rate N      Writes per second, each of which causes at least one event (${DEFAULTS.rate})
  --rounds N    Number of measurements of each screen (${DEFAULTS.rounds})
  --seconds N   Minimum length of each CPU measurement (${DEFAULTS.seconds})

The times run until the screen shows its data: from the start of navigation in a new profile with an empty cache, and
from a change of address in the running console. The CPU cost is the
difference between a measurement with an open tab and the mean of those without one just before and after it.
A measurement with a tab covers whole reload cycles. CPU time is counted in ticks of 10 ms, so use more seconds for more
precision. Checkpoints are turned off, because one of them would outweigh that difference.`;

/** Each screen's address, and a pattern that its text matches once it shows the data. */
const SCREENS = {
  overview: ['#/', 'n1[^]*n2[^]*n3'],
  locks: ['#/locks', 'lock-0000\\d'],
  lock: ['#/locks/lock-00000', 'worker-0'],
  queues: ['#/queues', 'queue-19'],
  queue: ['#/queues/queue-0', 'job \\d'],
  services: ['#/services', 'service-19'],
  keys: ['#/keys', 'folder-0000'],
  topics: ['#/topics', 'topic-19'],
  sessions: ['#/sessions', 'worker-\\d'],
  events: ['#/events', 'key-\\d{7}'],
};
/** The screens that the writes do not cause to reload: one has a stream, and the other shows a lock that does not change. */
const WITHOUT_RELOADS = ['overview', 'lock'];
const TICKS_PER_SECOND = Number(execFileSync('getconf', ['CLK_TCK']));
/** The milliseconds in which the node finishes the work of a load or of a closed tab. */
const SETTLE = 250;
/** The milliseconds for which Chromium is still busy with a new window, which is not part of loading the console. */
const WINDOW_STARTUP = 2000;

function parseOptions() {
  const numbers = Object.fromEntries(Object.keys(DEFAULTS).map((name) => [name, { type: 'string' }]));
  const { values, positionals } = parseArgs({
    options: { ...numbers, help: { type: 'boolean' } },
    allowPositionals: true,
  });
  if (values.help) return undefined;
  const options = { ...DEFAULTS, screens: positionals.length > 0 ? positionals : Object.keys(SCREENS) };
  for (const [name, text] of Object.entries(values)) {
    options[name] = Number(text);
    if (!(options[name] > 0)) throw new Error(`--${name} must be a positive number, but is '${text}'`);
  }
  const unknown = options.screens.find((name) => !Object.hasOwn(SCREENS, name));
  if (unknown) throw new Error(`unknown screen '${unknown}'; use: ${Object.keys(SCREENS).join(' ')}`);
  return options;
}

function cpuSeconds(node) {
  const fields = readFileSync(`/proc/${node.pid}/stat`, 'utf8').split(') ').at(-1).split(' ');
  return (Number(fields[11]) + Number(fields[12])) / TICKS_PER_SECOND;
}

/** Returns each node's CPU use in percent of a core, and the writes per second, for `seconds` and until `extend` resolves. */
async function sample(nodes, load, seconds, extend) {
  await setTimeout(SETTLE);
  const [start, before, completed] = [performance.now(), nodes.map(cpuSeconds), load.completed];
  await setTimeout(seconds * 1000);
  await extend?.();
  const elapsed = (performance.now() - start) / 1000;
  const cpu = nodes.map((node, index) => ((cpuSeconds(node) - before[index]) / elapsed) * 100);
  return { cpu, rate: (load.completed - completed) / elapsed };
}

/**
 * Returns a function that waits until the page has finished its next load. An expensive screen reloads only every few
 * seconds, so a measurement of fixed length could miss all of its cost.
 */
function watchLoads(page) {
  let [inFlight, lastEnd] = [0, 0];
  const end = () => ([inFlight, lastEnd] = [inFlight - 1, performance.now()]);
  page.on('request', (request) => request.resourceType() === 'fetch' && inFlight++);
  for (const event of ['requestfinished', 'requestfailed']) {
    page.on(event, (request) => request.resourceType() === 'fetch' && end());
  }
  return () => {
    const start = performance.now();
    const hasLoaded = () => inFlight === 0 && lastEnd > start - SETTLE && performance.now() - lastEnd >= SETTLE;
    return until(hasLoaded, () => `${page.url()} did not reload and then pause`);
  };
}

/** Opens a screen, calls `whileOpen` once it has appeared, and returns the milliseconds until then with its result. */
async function visit(browser, url, screen, whileOpen) {
  const [address, pattern] = SCREENS[screen];
  const { context, problems } = await newProfile(browser);
  const page = await context.newPage();
  await setTimeout(WINDOW_STARTUP);
  const nextLoad = watchLoads(page);
  await page.goto(`${url}/${address}`, { waitUntil: 'commit' });
  const shown = (source) => new RegExp(source).test(document.querySelector('main')?.textContent) && performance.now();
  const appeared = await (await page.waitForFunction(shown, pattern)).jsonValue();
  const result = await whileOpen(WITHOUT_RELOADS.includes(screen) ? undefined : nextLoad);
  await page.evaluate(() => (location.hash = '#/nothing'));
  await page.getByRole('heading', { name: 'Not found' }).waitFor();
  const clicked = await page.evaluate((hash) => ((location.hash = hash), performance.now()), address);
  const reappeared = (await (await page.waitForFunction(shown, pattern)).jsonValue()) - clicked;
  await context.close();
  if (problems.length > 0) throw new Error(`the screen '${screen}' failed: ${problems.join('\n')}`);
  return { appeared, reappeared, ...result };
}

async function measure(browser, nodes, load, { screens, rounds, seconds }) {
  const results = new Map(screens.map((screen) => [screen, []]));
  const takeSample = (extend) => sample(nodes, load, seconds, extend);
  // The first tab of a new browser pays for starting it.
  await visit(browser, nodes[0].url, screens[0], () => ({}));
  let before = await takeSample();
  for (let round = 1; round <= rounds; round++) {
    console.error(`round ${round} of ${rounds}`);
    for (const screen of screens) {
      const { appeared, reappeared, cpu, rate } = await visit(browser, nodes[0].url, screen, takeSample);
      const after = await takeSample();
      const baseline = cpu.map((_, index) => (before.cpu[index] + after.cpu[index]) / 2);
      const [cost, leaderCost] = cpu.map((percent, index) => percent - baseline[index]);
      results.get(screen).push({ appeared, reappeared, baseline: baseline[0], cost, leaderCost, rate });
      before = after;
    }
  }
  return results;
}

function report(results, { locks, keys, rounds }) {
  const columns = [
    ['First load (ms)', 'appeared', 0],
    ['From another screen (ms)', 'reappeared', 0],
    ['Node CPU without a tab (%)', 'baseline', 1],
    ['Added by a tab (%)', 'cost', 1],
    ['Added on the leader (%)', 'leaderCost', 1],
    ['Writes per second', 'rate', 0],
  ];
  console.log(`${locks} locks and ${keys} keys, on ${cpus().length} cores (${cpus()[0].model}).`);
  console.log(`Median and range of ${rounds} rounds. CPU is in percent of one core.\n`);
  console.log(`| Screen | ${columns.map(([title]) => title).join(' | ')} |\n|---|${'---:|'.repeat(columns.length)}`);
  for (const [screen, rows] of results) {
    const cells = columns.map(([, field, digits]) => {
      const values = rows.map((row) => row[field]).sort((a, b) => a - b);
      const median = (values[Math.floor((values.length - 1) / 2)] + values[Math.floor(values.length / 2)]) / 2;
      return `${median.toFixed(digits)} (${values[0].toFixed(digits)} to ${values.at(-1).toFixed(digits)})`;
    });
    console.log(`| ${screen} | ${cells.join(' | ')} |`);
  }
}

async function run(options) {
  const cluster = await startCluster({ flags: ['--checkpoint-interval', '1h', '--checkpoint-bytes', '4GiB'] });
  let browser, load;
  try {
    console.error(`storing ${options.locks} locks and ${options.keys} keys`);
    const session = await seed(cluster.api(), options);
    const leader = await cluster.leader();
    const follower = cluster.nodes.find((node) => node !== leader);
    browser = await launchBrowser();
    load = startLoad(leader.url, { ...options, session });
    report(await measure(browser, [follower, leader], load, options), options);
    if (load.failed > 0) throw new Error(`${load.failed} writes failed, most recently ${load.lastFailure}`);
    if ((await cluster.leader()) !== leader) throw new Error('the leader changed, so the CPU figures are invalid');
  } finally {
    load?.stop();
    await browser?.close();
    await cluster.stop();
  }
}

const options = parseOptions();
if (options) await run(options);
else console.log(USAGE);
