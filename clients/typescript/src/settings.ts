/** Changes some of an object's settings, and keeps the others. */

import { checkOptions, list } from './arguments.js';
import { jsonBody } from './body.js';
import { WRITE } from './core.js';
import type { Core, WriteOptions } from './core.js';
import { withQuery } from './transport/url.js';

export interface ConfigureOptions<Settings> extends WriteOptions {
  /** Returns these settings, or all that the call omits, to their defaults. */
  reset?: 'all' | readonly (keyof Settings & string)[] | undefined;
  /** Has no effect, because omitted settings always keep their values. */
  merge?: boolean | undefined;
}

export async function configure<Settings, Result>(
  core: Core,
  path: string,
  settings: object,
  options: ConfigureOptions<Settings>,
): Promise<Result> {
  checkOptions(options, [...WRITE, 'reset', 'merge']);
  const reset = options.reset === 'all' ? 'all' : list(options.reset ?? [], 'reset');
  // Without `merge`, a server before 0.1.8 would silently reset the omitted settings.
  const target = withQuery(path, { merge: true, reset });
  return core.fetch({ method: 'PUT', target, ...jsonBody(settings) }, options);
}
