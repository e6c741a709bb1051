// A reverse proxy like an ingress. It sees every request of the browser, including those of workers.

import { once } from 'node:events';
import http from 'node:http';

/**
 * Serves `upstream` under `prefix`, such as '/tools/coracle', until the test ends. Other paths get 404.
 *
 * `requests` lists `{method, url, headers, status, responseHeaders, responseBody}`. `disconnect` drops all connections and
 * returns 502 until `reconnect`.
 */
export async function startProxy(t, upstream, { prefix = '' } = {}) {
  const requests = [];
  let connected = true;
  const server = http.createServer((request, response) => {
    const { method, url, headers } = request;
    const record = { method, url, headers, responseBody: '' };
    requests.push(record);
    const reject = (status) => response.writeHead((record.status = status)).end(http.STATUS_CODES[status]);
    if (!url.startsWith(`${prefix}/`)) return reject(404);
    if (!connected) return reject(502);

    const forwarded = http.request(upstream, { path: url.slice(prefix.length), method, headers, agent: false });
    response.on('close', () => forwarded.destroy());
    forwarded.on('error', () => (response.headersSent ? response.destroy() : reject(502)));
    forwarded.on('response', (message) => {
      Object.assign(record, { status: message.statusCode, responseHeaders: message.headers });
      message.on('error', () => response.destroy());
      response.writeHead(message.statusCode, message.headers).flushHeaders();
      message.on('data', (chunk) => (record.responseBody += chunk));
      message.pipe(response);
    });
    request.pipe(forwarded);
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => {
    server.close();
    server.closeAllConnections();
  });
  return {
    url: `http://127.0.0.1:${server.address().port}${prefix}`,
    requests,
    disconnect() {
      connected = false;
      server.closeAllConnections();
    },
    reconnect() {
      connected = true;
    },
  };
}
