/** Normalizes names as the server does, to recognize them in its responses. These rules never change. */

const INVISIBLE = /\p{Default_Ignorable_Code_Point}/u;
const SPACE = /(?!\p{Control})\p{White_Space}/gu;
const JOINING_LETTER = /[\u0600-\u0dff]/;
const EMOJI_PART = /[\u2190-\u2bff]|\ufe0f|[\u{1f000}-\u{1faff}]|[\u{e0020}-\u{e007e}]/u;

/** Returns whether an invisible character changes how the one before it is rendered. */
function affectsRendering(before: string, character: string): boolean {
  if (JOINING_LETTER.test(before)) return character === '\u200c' || character === '\u200d';
  return EMOJI_PART.test(before) && /\u200d|\ufe0f|[\u{e0020}-\u{e007f}]/u.test(character);
}

/** Converts to NFC, and removes invisible characters and surrounding spaces. */
export function normalizeName(name: string): string {
  if (/^[!-~]*$/.test(name)) return name;
  let visible = '';
  let before = ' ';
  for (const character of name.normalize('NFD').replace(SPACE, ' ')) {
    if (INVISIBLE.test(character) && !affectsRendering(before, character)) continue;
    visible += character;
    before = character;
  }
  return visible.replace(/^ +| +$/g, '').normalize('NFC');
}

/** Returns whether `reported`, a name in a response, refers to the name `given` in a request. */
export function isSameName(given: string, reported: string | undefined): boolean {
  return reported === given || reported === normalizeName(given);
}
