"""Sends values through the generated Python client, and checks what comes back."""

import os
from base64 import b64decode, b64encode

import openapi_client as api

TEXT = 'blue "é"\n'
JSON = {"to": "ann", "ids": [1, 2]}
BINARY = bytes(range(256))
RAW = [TEXT.encode(), b'{"to": "ann"}', BINARY]
TYPED = [{"value": TEXT}, {"value": JSON}, {"value_base64": b64encode(BINARY).decode()}]


def check(actual, expected):
    assert actual == expected, f"{actual!r} is not {expected!r}"


def values(items):
    return [b64decode(item["value_base64"]) if "value_base64" in item else item["value"] for item in items]


client = api.ApiClient(api.Configuration(host=os.environ["CORACLE_URL"]))
keys, queues, topics = api.KeysApi(client), api.QueuesApi(client), api.TopicsApi(client)

for raw in RAW:
    keys.kv_put("app/raw", body=raw)
    check(values([keys.kv_get("app/raw", format="json")]), [raw])
    queues.queues_messages_create("jobs", body=raw)
    topics.topics_messages_create("events", body=raw)
for typed, expected in zip(TYPED, [TEXT, JSON, BINARY]):
    keys.txn(api.Txn(then=[api.Operation(op="put", key="app/typed", **typed)]))
    check(values([keys.kv_get("app/typed", format="json")]), [expected])

jobs = api.QueueSendMany(items=[api.QueueSend(**it) for it in TYPED])
sent = queues.queues_send_batch("jobs", queue_send_many=jobs)
check(len(sent.items), 3)
check(values(queues.queues_receive("jobs", max=10)["items"]), [*RAW, TEXT, JSON, BINARY])
events = api.PublishBatch(items=[api.PublishItem(**it) for it in TYPED])
topics.topics_publish_batch("events", publish_batch=events)
published = topics.topics_messages_list("events", after=0).items
check(values([item.to_dict() for item in published]), [*RAW, TEXT, JSON, BINARY])

check(api.BarriersApi(client).barriers_put("step", api.BarrierSpec(kind="cyclic", parties=2)).parties, 2)
try:
    keys.kv_get("missing")
except api.ApiException as error:
    check(error.data.code, "key_not_found")
else:
    raise AssertionError("a missing key was found")
