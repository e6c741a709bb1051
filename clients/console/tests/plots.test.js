// The plots of a queue and a subscription: is the backlog growing, and how fast?

import { sees, startProxy, until, withoutAuth } from './support/index.js';

const backlog = (page) => page.getByRole('figure', { name: 'Backlog' });
const rates = (page) => page.getByRole('figure', { name: 'Messages per second' });
const items = (length) => ({ items: Array(length).fill({ value: 'x' }) });

withoutAuth(
  "plots a queue's backlog and rates, through an outage and a deletion",
  async ({ t, api, cluster, open }) => {
    const queue = '/v1/queues/plotted';
    await api.put(queue, {});
    const proxy = await startProxy(t, cluster.url);
    const page = await open('#/queues/plotted', { url: proxy.url });
    await sees(rates(page), 'Sent 0/s');

    await api.post(`${queue}/batch`, items(7));
    await api.post(`${queue}/receive?max=2&visibility=1h`);
    await sees(backlog(page), 'Ready 5 In flight 2');
    await sees(rates(page), /Sent [0.]*[1-9]/, 'Acknowledged 0/s');

    await backlog(page)
      .getByRole('img')
      .hover({ position: { x: 1, y: 20 } });
    await sees(backlog(page), /at .*\d\d:\d\d/, 'Ready 0 In flight 0');
    await page.mouse.move(0, 0);

    proxy.disconnect();
    await sees(rates(page), 'Sent –');
    await api.post(`${queue}/batch`, items(50));
    // The newest bucket is empty once the outage has lasted for a whole one.
    await until(async () => {
      await backlog(page).getByRole('img').press('ArrowRight');
      return /at .*Ready –/s.test(await backlog(page).innerText());
    });
    await backlog(page).getByRole('img').blur();
    proxy.reconnect();
    await sees(backlog(page), 'Ready 55');
    await sees(rates(page), 'Sent 0/s');

    await api.post(`${queue}/purge?in_flight=true`);
    await api.delete(queue);
    await sees(page, 'does not exist', 'Ready 0', 'Sent –');
    await backlog(page).getByRole('img', { name: 'Peak 55' }).waitFor();
  },
);

withoutAuth("plots a pattern's subscription, through failed loads and its recreation", async ({ api, open }) => {
  const subscription = '/v1/topics/plotted.*/subscriptions/audit';
  await api.put(subscription, {});
  const page = await open('#/topics/plotted.*/subscriptions/audit');
  await sees(backlog(page), 'Lag 0');

  await api.post('/v1/topics/plotted.eu/batch', items(9));
  await sees(backlog(page), 'Lag 9');
  await api.post(`${subscription}/receive?max=4&ack=true`);
  await sees(rates(page), /Acknowledged [0.]*[1-9]/);

  await api.delete(subscription);
  await api.put(subscription, {});
  await sees(rates(page), 'Acknowledged 0/s');
  await backlog(page).getByRole('img', { name: 'Peak 9' }).waitFor();

  await page.route('**/v1/topics/**', (route) => route.abort());
  await api.post('/v1/topics/plotted.us/messages', 'x');
  await sees(backlog(page), 'Lag –');
  await page.unrouteAll();
  await sees(backlog(page), 'Lag 1');
  await api.delete(subscription);
});
