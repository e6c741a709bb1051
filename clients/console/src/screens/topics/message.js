// The screen of one message of a topic.

import { path } from '../../api/http.js';
import { defineScreen } from '../../live/visit.js';
import { href } from '../../router.js';
import { h } from '../../ui/dom.js';
import { answer, facts, heading, name, relativeTime, section } from '../../ui/text.js';
import { valueBlock } from '../../ui/value.js';

/** @typedef {import('../../api/http.js').Schemas} Schemas */
/** @typedef {import('../../api/reader.js').Reader} Reader */

export const messageScreen = defineScreen({
  /** @type {(reader: Reader, route: import('../../router.js').Route) => Promise<Schemas['TopicMessage'] | null>} */
  load: (reader, { path: [topic = '', seq = ''] }) =>
    reader.find(path`v1/topics/${topic}/messages/${seq}`, { format: 'json' }),

  view(found, { route }) {
    const [topic = '', seq = ''] = route.path;
    const title = heading(`Message ${seq}`, {
      parents: [
        ['Topics', href(['topics'])],
        [topic, href(['topics', topic])],
      ],
    });
    if (!found) return [title, answer('This message does not exist, or is no longer retained.')];
    const headers = Object.entries(found.headers ?? {});
    return [
      title,
      answer('This message was published ', relativeTime(found.time), '.'),
      facts([
        ['Key', found.key && name(found.key)],
        ['Content type', found.content_type && name(found.content_type)],
        ['Failed in', found.dead && name(found.dead.subscription)],
        ['Reason', found.dead?.reason && name(found.dead.reason, 500)],
        [
          'Headers',
          headers.length > 0 && headers.map(([key, value]) => h('div', { key }, name(key), ': ', name(value, 200))),
        ],
      ]),
      section('Value', valueBlock(found)),
    ];
  },
});
