// Draws a table, which becomes a list of cards on a narrow screen.

import { h } from './dom.js';

/**
 * @template Row
 * @typedef {object} Column
 * @property {string} label
 * @property {(row: Row) => View} cell
 * @property {'number' | 'wide' | 'tight' | 'actions'} [kind] Numbers are right-aligned. A wide column takes the spare
 *   room, and a tight one does not wrap.
 */

/**
 * @template Row
 * @param {string} label The table's accessible name.
 * @param {readonly Row[]} rows
 * @param {(row: Row, index: number) => string | number} key Identifies a row across updates.
 * @param {(Column<Row> | false)[]} columns
 * @returns {View}
 */
export function table(label, rows, key, columns) {
  const shown = columns.filter((column) => column !== false);
  const head = shown.map(({ label, kind }) =>
    h('th', { key: label, scope: 'col', class: kind }, h('span', null, label)),
  );
  const body = rows.map((row, index) =>
    h(
      'tr',
      { key: key(row, index) },
      shown.map(({ label, kind, cell }) => h('td', { key: label, class: kind, 'data-label': label }, cell(row))),
    ),
  );
  return h(
    'div.table',
    { key: label },
    h('table', { 'aria-label': label }, h('thead', null, h('tr', null, head)), h('tbody', null, body)),
  );
}
