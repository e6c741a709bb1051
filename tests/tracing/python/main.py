"""Checks that each handler's span is a child of the span in which its message was published."""

import threading
from concurrent.futures import ThreadPoolExecutor

from coracle_client import Coracle
from opentelemetry.propagate import extract, inject
from opentelemetry.sdk.trace import TracerProvider

COUNT = 50
tracer = TracerProvider().get_tracer("test")
requests = {}
parents = {}
done = threading.Event()


def publish(order):
    with tracer.start_as_current_span("request") as span:
        requests[order] = span.get_span_context().span_id
        c.topic("orders").publish(order)


def handle(job):
    parent = extract({"traceparent": job.traceparent or ""})
    with tracer.start_as_current_span("handler", parent) as span:
        parents[job.text()] = span.parent and span.parent.span_id
    if len(parents) == COUNT:
        done.set()


c = Coracle(traceparent=lambda: inject(carrier := {}) or carrier.get("traceparent"))
with c, ThreadPoolExecutor(COUNT) as pool:
    c.topic("orders").subscription("mail").declare(forward_to="mail")
    list(pool.map(publish, map(str, range(COUNT))))
    c.queue("mail").work(handle, stop=done)

assert parents == requests, (parents, requests)
