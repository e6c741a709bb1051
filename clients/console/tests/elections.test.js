// The Elections screens: who leads, and who takes over.

import { claim, runShownCommand, sessionsNamed } from './support/claims.js';
import { inBothModes, sees, seesNo } from './support/index.js';
import { answer, go } from './support/page.js';

inBothModes('shows the leader and its successors', async ({ api, open, cluster }) => {
  const page = await open('#/elections/reporter');
  await sees(answer(page), 'reporter has no leader.');
  const { session } = await runShownCommand(page, cluster);
  await sees(page, /reporter has been led by ann for .*; there is no other candidate\./, "Leader's value 10.0.0.7:80");

  const s = await sessionsNamed(api, 'early', 'preferred');
  await claim(api, 'elections/reporter', s.early, {}, '10.0.0.8:80');
  await claim(api, 'elections/reporter', s.preferred, { priority: 9 }, '10.0.0.9:80');
  await sees(answer(page), '2 candidates, next is preferred.');
  await sees(page.getByRole('table', { name: 'Candidates' }), /1\. preferred 9 .* 2\. early 0/);

  // Standing by for each other is not a deadlock.
  await claim(api, 'elections/standby', s.preferred);
  await claim(api, 'elections/standby', session);
  await sees(page, /election standby led by preferred .* its waits are already shown/);
  await seesNo(page, 'cycle');

  await go(page, '#/elections?contains=reporter');
  await api.delete(`/v1/sessions/${session}`);
  await sees(
    page.getByRole('table', { name: 'Elections' }),
    /reporter has a leader 10\.0\.0\.9:80 preferred .* 1 early/,
  );
});
