// The Keys screens: what is stored under a name, what it was before, and who changed it.

import { browseScreen } from './keys/browse.js';
import { createScreen } from './keys/create.js';
import { binaryKeyScreen, keyScreen } from './keys/key.js';
import { versionScreen } from './keys/version.js';
import { versionsScreen } from './keys/versions.js';

/** @type {(route: Route) => import('../live/visit.js').AnyScreen} */
export function screenFor({ path, params }) {
  if (params.has('versions')) return versionsScreen;
  if (path.length === 0) return params.has('new') ? createScreen : browseScreen;
  if (params.has('revision')) return versionScreen;
  return params.has('base64') ? binaryKeyScreen : keyScreen;
}
