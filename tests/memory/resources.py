"""The requests that fill a quota with each resource type. `#` stands for a unique number."""

import json
import os

BATCH = json.dumps({"items": [{"value": "x"}] * 200}).encode()
INSTANCE = b'{"address":"10.0.0.1","port":80}'
YEARLY = b'{"cron":"0 0 1 1 *"}'

FILLS: dict[str, tuple[str, bytes]] = {
    "keys": ("PUT /v1/kv/#", b"x"),
    "values": ("PUT /v1/kv/#", os.urandom(12_000)),
    "large_values": ("PUT /v1/kv/#", os.urandom(600_000)),
    "session_keys": ("PUT /v1/kv/#?ttl=24h", b"x"),
    "sessions": ("POST /v1/sessions?ttl=24h", b""),
    "locks": ("POST /v1/locks/#/acquire?ttl=24h", b""),
    "semaphores": ("POST /v1/semaphores/#/acquire?ttl=24h&limit=2", b""),
    "elections": ("POST /v1/elections/#/campaign?ttl=24h", b"x"),
    "groups": ("PUT /v1/groups/#/members/a?ttl=24h", b"x"),
    "services": ("PUT /v1/services/#/instances/a?ttl=24h", INSTANCE),
    "queues": ("POST /v1/queues/#/batch", BATCH),
    "topics": ("POST /v1/topics/#/batch", BATCH),
    "subscriptions": ("PUT /v1/topics/#/subscriptions/a", b"{}"),
    "barriers": ("PUT /v1/barriers/#", b'{"kind":"cyclic","parties":2}'),
    "latches": ("PUT /v1/latches/#", b'{"count":2}'),
    "counters": ("POST /v1/counters/#/add", b""),
    "fences": ("POST /v1/fences/#/check?token=1", b""),
    "rates": ("POST /v1/rates/#/take?rate=1/24h", b""),
    "schedules": ("PUT /v1/schedules/#", YEARLY),
}
