// The screen of one message of a topic.

import { path } from '../../api/http.js';
import { defineScreen } from '../../live/visit.js';
import { href } from '../../router.js';
import { answer, facts, heading, name, pairs, prose, relativeTime, section } from '../../ui/text.js';
import { valueBlock } from '../../ui/value.js';

export const messageScreen = defineScreen({
  /** @type {(reader: Reader, route: Route) => Promise<Schemas['TopicMessage'] | null>} */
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
    return [
      title,
      answer('This message was published ', relativeTime(found.time), '.'),
      facts([
        ['Key', found.key && name(found.key, Infinity)],
        ['Content type', found.content_type && name(found.content_type)],
        ['Failed in', found.dead && name(found.dead.subscription)],
        ['Headers', pairs(found.headers)],
      ]),
      found.dead?.reason && section('Last failure', prose(found.dead.reason, Infinity)),
      section('Value', valueBlock(found)),
    ];
  },
});
