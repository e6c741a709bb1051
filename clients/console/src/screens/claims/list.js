// The list of locks, semaphores or elections, led by the one with the longest wait.

import { defineScreen } from '../../live/visit.js';
import { empty } from '../../ui/command.js';
import { count } from '../../ui/format.js';
import { listingHeading, listingView, loadListing, totalText } from '../../ui/listing.js';
import { problemBadges } from '../../ui/problems.js';
import { table } from '../../ui/table.js';
import { age, objectLink, ownerLink } from '../../ui/text.js';
import { etcdHint } from './etcd.js';
import { nameClaims } from './names.js';
import { holderNames, sentence, stateBadge } from './sentence.js';
import { NOUNS, claimsOf } from './state.js';

/** @typedef {import('./state.js').Claims} Claims */
/** @typedef {import('./kind.js').Kind} Kind */
/** @typedef {import('../../ui/listing.js').Listing<import('./state.js').Contested>} Listing */

/** @type {(kind: Kind) => import('../../live/visit.js').AnyScreen} */
export function listScreen(kind) {
  return defineScreen({
    async load(reader, route) {
      /** @type {Listing} */
      const listing = await loadListing(reader, route, kind.family);
      const worst = longestWait(listing.troubled.map(claimsOf));
      await nameClaims(reader, [worst ?? null, ...listing.items.map(claimsOf)]);
      return listing;
    },

    dependsOn: (family) => family === kind.family,

    view: (listing, { route }) => [
      listingHeading(kind.title, listing, summary(kind, listing, route.params.has('contains'))),
      listingView(listing, route, {
        attention: kind.attention.label,
        empty: (prefix) => empty(kind.example.sentence, kind.example.request(prefix + kind.example.name)),
        table: (items) => claimsTable(kind, items.map(claimsOf), listing),
      }),
      etcdHint(kind.family),
    ],
  });
}

/** @type {(kind: Kind, listing: Listing, isSearch: boolean) => View} */
function summary({ family, attention: words }, { items, troubled, total, attention }, isSearch) {
  const matching = isSearch ? 'matching ' : '';
  if (total.count === 0 && !total.isPartial) return `There are no ${matching}${family}.`;
  const [only] = total.count === 1 && !total.isPartial ? items : [];
  const worst = only ? claimsOf(only) : longestWait(troubled.map(claimsOf));
  const all = `${totalText(total)} ${matching}${total.count === 1 ? NOUNS[family] : family}`;
  if (!worst)
    return attention.isPartial
      ? `There are ${all}, and not all of them were checked.`
      : `There ${total.count === 1 ? 'is' : 'are'} ${all}. ${words.none}`;
  return [
    sentence(worst, objectLink(family, worst.name)),
    attention.count > 1 && ` ${totalText(attention)} of ${all} ${words.several}.`,
  ];
}

/** Without waiters, it returns the first object. @type {(objects: Claims[]) => Claims | undefined} */
function longestWait(objects) {
  /** @type {(claims: Claims) => number} */
  const start = ({ waiters: [first] }) => (first ? Date.parse(first.since) : Number.MAX_SAFE_INTEGER);
  return objects.sort((a, b) => start(a) - start(b))[0];
}

/** @type {(kind: Kind, rows: Claims[], listing: Listing) => View} */
function claimsTable(kind, rows, { problems }) {
  const { holder, heldFor, waiters } = kind.labels;
  /** @type {(claims: Claims) => View} */
  const state = (claims) => problemBadges(problems, claims.name)[0] ?? stateBadge(claims);
  return table(kind.title, rows, (it) => it.name, [
    { label: kind.labels.object, cell: (it) => objectLink(it.family, it.name) },
    { label: 'State', kind: 'tight', cell: state },
    ...kind.columns,
    { label: holder, cell: (it) => holderNames(it, 2) },
    { label: heldFor, kind: 'number', cell: ({ holders: [first] }) => first && age(first.since) },
    { label: waiters, kind: 'number', cell: (it) => it.waiting > 0 && count(it.waiting) },
    { label: 'Next', cell: ({ waiters: [first] }) => first && ownerLink(first) },
    { label: 'Next has waited', kind: 'number', cell: ({ waiters: [first] }) => first && age(first.since) },
  ]);
}
