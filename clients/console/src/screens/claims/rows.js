// Limits how many rows of a long table are drawn. The API returns these tables whole, so they have no cursor.

import { count } from '../../ui/format.js';
import { button, hint } from '../../ui/text.js';

/** How many rows of each table the user has asked for. @typedef {{ rowLimits: Record<string, number> }} RowLimits */

const STEP = 100;

/**
 * Draws the first rows and, if there are more, a button that shows them.
 * @template Row
 * @param {string} noun What the rows are, in the plural. It also identifies the table on its screen.
 * @param {Row[]} rows
 * @param {import('../../live/visit.js').Context<RowLimits>} context
 * @param {(rows: Row[]) => View} draw
 * @returns {View}
 */
export function firstRows(noun, rows, { local, redraw }, draw) {
  const limit = local.rowLimits[noun] ?? STEP;
  /** @type {() => void} */
  const showMore = () => {
    local.rowLimits[noun] = limit + STEP;
    redraw();
  };
  return [
    draw(rows.slice(0, limit)),
    rows.length > limit &&
      hint(
        `Showing ${count(limit)} of ${count(rows.length)} ${noun}. `,
        button(`Show more ${noun}`, showMore, 'quiet'),
      ),
  ];
}
