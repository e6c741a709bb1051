// Carries a value's byte-order mark and line endings through a text field, which turns every line ending into LF.

import { diffLines, endingOf, splitLines } from './diff.js';

const BOM = '\ufeff';

/** Returns a value as the text field shows it. @type {(exact: string) => string} */
export function toField(exact) {
  return exact.replace(/^\ufeff/, '').replace(/\r\n?/g, '\n');
}

/**
 * Returns the value to store for the edited text. Unchanged lines keep their endings. A changed line has the ending of
 * the line that it replaces, and a new line has that of the line above it.
 * @type {(edited: string, original: string) => string}
 */
export function fromField(edited, original) {
  const bom = original.startsWith(BOM) ? BOM : '';
  const lines = splitLines(original.slice(bom.length));
  const endings = lines.map(endingOf);
  const kinds = [...new Set(endings.filter(Boolean))];
  let ending = kinds[0] ?? '\n';
  if (kinds.length <= 1) return bom + edited.replaceAll('\n', ending);

  const { edits } = diffLines(splitLines(toField(original)), splitLines(edited));
  const parts = [bom];
  // The lines from `replaced` up to `next` were removed, and nothing has taken their place yet.
  let [replaced, next] = [0, 0];
  for (const { kind, line } of edits) {
    if (kind === 'same') replaced = next;
    if (kind !== 'added') next += 1;
    if (kind === 'removed') continue;
    if (replaced < next) ending = endings[replaced++] || ending;
    // After a CR, the LF of an empty line would read as the second half of one CRLF.
    const wouldMerge = line === '\n' && ending === '\n' && parts.at(-1)?.endsWith('\r');
    parts.push(line.replace('\n', wouldMerge ? '\r\n' : ending));
  }
  return parts.join('');
}
