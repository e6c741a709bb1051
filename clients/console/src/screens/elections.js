// The Elections screens: who leads, since when, and who takes over.

import { path } from '../api/http.js';
import { section } from '../ui/text.js';
import { valueBlock, valuePreview } from '../ui/value.js';
import { claimScreens } from './claims/kind.js';

export const screenFor = claimScreens({
  family: 'elections',
  title: 'Elections',
  labels: { object: 'Election', holder: 'Leader', heldFor: 'Leading for', waiters: 'Candidates' },
  // An election exists only while it has a leader, so a filter for those without one would always be empty.
  attention: { label: null, none: 'Each has a leader.', several: 'have no leader' },
  example: {
    name: 'cron',
    sentence: 'This command becomes the leader for five minutes, and publishes an address:',
    request: (election) => ({
      method: 'POST',
      path: path`v1/elections/${election}/campaign`,
      params: { ttl: '5m', owner: 'ann' },
      body: '10.0.0.7:80',
    }),
  },
  absent: ' has no leader.',
  columns: [{ label: 'Value', cell: ({ election }) => election?.leader && valuePreview(election.leader, 40) }],
  details: ({ election }) => election?.leader?.value_base64 && section("Leader's value", valueBlock(election.leader)),
});
