// Checks that each handler's span is a child of the span in which its message was published.

import assert from 'node:assert/strict';
import { ROOT_CONTEXT, context, propagation, trace } from '@opentelemetry/api';
import { NodeTracerProvider } from '@opentelemetry/sdk-trace-node';
import { Coracle } from 'coracle-client';

const COUNT = 50;
new NodeTracerProvider().register();
const tracer = trace.getTracer('test');
const requests = {};
const parents = {};
const done = new AbortController();

const coracle = new Coracle({
  traceparent: () => {
    const carrier = {};
    propagation.inject(context.active(), carrier);
    return carrier.traceparent;
  },
});

function publish(order) {
  return tracer.startActiveSpan('request', (span) => {
    requests[order] = span.spanContext().spanId;
    return coracle.topic('orders').publish(order);
  });
}

function handle(job) {
  const parent = propagation.extract(ROOT_CONTEXT, job.message);
  parents[job.text()] = tracer.startSpan('handler', {}, parent).parentSpanContext?.spanId;
  if (Object.keys(parents).length === COUNT) done.abort();
}

await coracle.topic('orders').subscription('mail').declare({ forward_to: 'mail' });
await Promise.all(Array.from({ length: COUNT }, (_, order) => publish(String(order))));
await coracle.queue('mail').work(handle, { signal: done.signal });
await coracle.close();

assert.deepEqual(parents, requests);
