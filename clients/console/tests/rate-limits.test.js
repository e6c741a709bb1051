// The Rate limits screens answer: which limit is used up, and when is it full again?

import assert from 'node:assert/strict';
import { tokenWith } from './support/claims.js';
import { sees, seesNo, withAuth, withoutAuth } from './support/index.js';
import { answer, click, confirm } from './support/page.js';

withAuth('shows the tokens that are left, and resets a limit if the roles allow it', async ({ api, open }) => {
  const take = () => api.post('/v1/rates/r-mail/take?rate=1/1h&burst=2');
  await take();
  const page = await open('#/rates?contains=r-mail');
  await sees(page, '1 matching rate limit is in use.', /r-mail 1 of 2 1\/1h in \d+ min/);
  await take();
  await sees(answer(page), 'r-mail is used up.');

  const reader = await open('#/rates/r-mail', { token: await tokenWith(api, 'rate-user', 'read,write rates/*') });
  await sees(answer(reader), 'r-mail is used up.');
  await seesNo(reader, 'Reset');

  await answer(page).getByRole('link', { name: 'r-mail' }).click();
  await click(page, 'Reset');
  await confirm(page, 'Reset');
  await sees(answer(page), 'This rate limit is not in use');
  assert.equal((await take()).remaining, 1);
});

withoutAuth('counts the tokens that arrive while nothing is written', async ({ api, open }) => {
  await api.post('/v1/rates/r-refill/take?rate=10/1s&burst=100000&tokens=100000');
  const page = await open('#/rates/r-refill');
  await sees(answer(page), 'left');
  const shown = await answer(page).textContent();
  await seesNo(answer(page), shown);
  await api.delete('/v1/rates/r-refill');
});
