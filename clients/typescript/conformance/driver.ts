/** Speaks the driver protocol of api/conformance/README.md on stdin and stdout. */

import { createInterface } from 'node:readline';
import { inspect } from 'node:util';
import * as coracle from 'coracle-client';
import { Commands } from './commands.js';
import type { Command } from './commands.js';

const KINDS = [
  [coracle.ProblemError, 'problem'],
  [coracle.UnreachableError, 'unreachable'],
  [coracle.NotAcquiredError, 'not_acquired'],
  [coracle.ClaimLostError, 'claim_lost'],
  [coracle.SessionLostError, 'session_lost'],
  [coracle.InvalidError, 'invalid'],
  [coracle.TlsError, 'tls'],
  [coracle.ProtocolError, 'protocol'],
  [coracle.ClosedError, 'closed'],
] as const;

function write(reply: object): void {
  process.stdout.write(`${JSON.stringify(reply)}\n`);
}

function describeError(error: unknown): object {
  const message = inspect(error, { depth: null, showHidden: true });
  if (error instanceof coracle.AbortError) return { kind: 'cancelled', message };
  if (!(error instanceof coracle.CoracleError)) return { kind: 'other', message };
  const kind = KINDS.find(([type]) => error instanceof type)?.[1] ?? 'other';
  const problem = coracle.isProblem(error) ? { code: error.code, members: error.problem } : {};
  return { kind, effect: error.effect, message, ...problem };
}

const commands = new Commands(write);
let running = 0;

async function execute(command: Command): Promise<void> {
  running++;
  try {
    write({ id: command.id, ok: (await Promise.resolve<unknown>(commands[command.op](command))) ?? {} });
  } catch (error) {
    write({ id: command.id, error: describeError(error) });
  } finally {
    running--;
  }
}

write({
  hello: 'typescript',
  capabilities: [
    'cancel_acquire',
    'mirror',
    'health_check',
    'fan_in',
    'ignore_cancel',
    'keepalive_thread',
    'keepalive_on_loop',
  ],
});
for await (const line of createInterface({ input: process.stdin })) void execute(JSON.parse(line) as Command);
if (running > 0) process.exit(0);
