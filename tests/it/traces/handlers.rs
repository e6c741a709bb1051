//! Tests that handlers continue the traces of senders. The Rust lines are those of the manual.

use std::collections::HashMap;

use coracle_client::Coracle;
use coracle_client::api::SubscriptionSpec;
use coracle_tests::cluster::Cluster;
use futures::future::try_join_all;
use opentelemetry::Context;
use opentelemetry::propagation::TextMapPropagator as _;
use opentelemetry::trace::{FutureExt as _, SpanId, TraceContextExt as _, Tracer as _, TracerProvider as _};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::SdkTracerProvider;
use tokio::sync::mpsc;

const COUNT: usize = 50;

fn span_id(context: &Context) -> SpanId {
    context.span().span_context().span_id()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handler_gets_the_span_in_which_its_message_was_published() {
    let cluster = Cluster::start(1).await;
    let builder = Coracle::builder().endpoints([cluster.nodes[0].url()]);
    let builder = builder.traceparent(|| {
        let mut carrier = HashMap::new();
        TraceContextPropagator::new().inject(&mut carrier);
        carrier.get("traceparent")?.parse().ok()
    });
    let client = builder.build().unwrap();

    let topic = client.topic("orders");
    let mut forwarding = SubscriptionSpec::default();
    forwarding.forward_to = Some("mail".to_owned());
    topic.subscription("mail").declare(&forwarding).await.unwrap();

    let tracer = SdkTracerProvider::builder().build().tracer("test");
    let requests: Vec<_> = (0..COUNT).map(|_| Context::new().with_span(tracer.start("request"))).collect();
    let publish = |request: &Context| {
        topic.publish(span_id(request).to_string()).into_future().with_context(request.clone())
    };
    try_join_all(requests.iter().map(publish)).await.unwrap();

    let (results, mut handled) = mpsc::unbounded_channel();
    let all_handled = async {
        for _ in 0..COUNT {
            let (parent, published_in) = handled.recv().await.unwrap();
            assert_eq!(parent, published_in);
        }
    };
    let worker = client.queue("mail").worker().with_info().run_until(all_handled, |info| {
        let carrier = HashMap::from([("traceparent".to_owned(), info.traceparent.unwrap_or_default())]);
        let parent = TraceContextPropagator::new().extract(&carrier);

        let published_in = String::from_utf8_lossy(&info.message.value.bytes).into_owned();
        std::future::ready(results.send((span_id(&parent).to_string(), published_in)))
    });
    worker.await.unwrap();
}
