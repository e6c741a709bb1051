// The Semaphores screens: who holds the permits, and who gets the next ones.

import { claim, runShownCommand, sessionsNamed } from './support/claims.js';
import { inBothModes, sees } from './support/index.js';
import { answer, go } from './support/page.js';

inBothModes('shows who holds permits, and why a free one is not granted', async ({ api, open, cluster }) => {
  const page = await open('#/semaphores/render-farm');
  await sees(answer(page), 'render-farm is not in use.');
  const { session } = await runShownCommand(page, cluster);
  await sees(answer(page), 'render-farm has 1 of 4 permits in use, held by ann; nothing is waiting.');

  const s = await sessionsNamed(api, 'train', 'large', 'small');
  await claim(api, 'semaphores/render-farm', s.train, { permits: 2 });
  await claim(api, 'semaphores/render-farm', s.large, { permits: 2 });
  await claim(api, 'semaphores/render-farm', s.small);
  await sees(
    answer(page),
    '3 of 4 permits in use, held by ann and train; 2 waiting, next is large, which needs 2 permits.',
  );
  await sees(page, '1 permit is free, but waiters are served strictly in order');
  await sees(page.getByRole('table', { name: 'Wait queue' }), /1\. large 2 .* 2\. small 1/);

  await api.put('/v1/semaphores/render-farm', { limit: 2 });
  await sees(page, '3 of 2 permits in use', 'The limit was lowered to 2.');
  await go(page, '#/semaphores?contains=render-farm');
  await sees(page.getByRole('table', { name: 'Semaphores' }), /render-farm contended 3 of 2 ann and train .* 2 large/);
  await api.delete(`/v1/sessions/${session}`);
});
