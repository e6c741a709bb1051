//! Simulates queue producers and workers, and a barrier queue whose last item never arrives.
//!
//! A producer stops at its queue's backlog limit, and a worker stops rejecting messages at [`DEAD_LETTERS_MAX`]. A
//! paused queue therefore stays small.

use std::time::Duration;

use coracle_client::api::queue::{Barrier, Delivery, Names, QueueBackoff, QueueKind, QueueSpec};
use coracle_client::{Coracle, Error, Job, Nack, Queue, SendMessage};
use serde_json::json;
use tokio::time::sleep;

use super::{cycle, json_value, open_session, repeat, retry, run_all, vary};

const DEAD_LETTERS_MAX: u64 = 12;
const LONG_POLL: Duration = Duration::from_secs(20);
const CUSTOMERS: &[&str] = &["amara", "bruno", "chen", "dana", "elif", "farid", "greta", "hugo", "ines"];
const REGIONS: [&str; 5] = ["central", "east", "north", "west", "south"];

struct Workload {
    queue: &'static str,
    /// Builds the message with this sequence number.
    message: fn(&Queue, usize) -> SendMessage,
    send_every: Duration,
    /// The number of messages that are sent at the start.
    initial: usize,
    backlog_max: u64,
    workers: &'static [&'static str],
    /// The average time that a worker needs for one message.
    work: Duration,
    /// The reasons for which deliveries fail, in turn.
    failures: &'static [&'static str],
}

const WORKLOADS: &[Workload] = &[
    Workload {
        queue: "emails",
        message: email,
        send_every: Duration::from_millis(1500),
        initial: 8,
        backlog_max: 100,
        workers: &["mailer-1", "mailer-2"],
        work: Duration::from_secs(2),
        failures: &[
            "SMTP 550 5.1.1: the mailbox does not exist",
            "template error: the variable delivery_date is not defined",
            "SMTP 552 5.2.2: the mailbox is full",
        ],
    },
    Workload {
        queue: "webhooks",
        message: webhook,
        send_every: Duration::from_secs(4),
        initial: 6,
        backlog_max: 50,
        workers: &["dispatcher-1"],
        work: Duration::from_secs(3),
        failures: &["the endpoint returned 410 Gone", "TLS handshake failed: the certificate has expired"],
    },
    Workload {
        queue: "thumbnails",
        message: thumbnail,
        send_every: Duration::from_secs(3),
        initial: 30,
        backlog_max: 60,
        workers: &["resizer-1"],
        work: Duration::from_secs(6),
        failures: &[],
    },
    Workload {
        queue: "reminders",
        message: reminder,
        send_every: Duration::from_secs(45),
        initial: 6,
        backlog_max: 30,
        workers: &["notifier-1"],
        work: Duration::from_secs(1),
        failures: &[],
    },
];

fn email(queue: &Queue, number: usize) -> SendMessage {
    let template = cycle(&["order-confirmation", "shipping-notice", "invoice", "refund"], number);
    let to = format!("{}@example.com", cycle(CUSTOMERS, number));
    queue.send(json_value(&json!({"to": to, "template": template, "order": 48_200 + number})))
}

fn webhook(queue: &Queue, number: usize) -> SendMessage {
    let partner = cycle(&["warehouse", "carrier", "accounting"], number);
    let url = format!("https://{partner}.example.com/hooks");
    queue
        .send(json_value(&json!({"url": url, "event": "order.paid", "order": 48_200 + number})))
        .group(partner)
}

fn thumbnail(queue: &Queue, number: usize) -> SendMessage {
    let image = format!("products/{}.jpg", 1000 + vary(number, 9000));
    queue.send(json_value(&json!({"image": image, "widths": [160, 480, 1200]})))
}

fn reminder(queue: &Queue, number: usize) -> SendMessage {
    let body = json!({"customer": cycle(CUSTOMERS, number), "kind": "abandoned-cart"});
    queue.send(json_value(&body)).delay(Duration::from_mins(cycle(&[5, 10, 15], number)))
}

pub async fn run(client: &Coracle) {
    tokio::join!(run_all(WORKLOADS.iter().map(|workload| workload.run(client))), collect_reports(client));
}

impl Workload {
    async fn run(&self, client: &Coracle) {
        let queue = client.queue(self.queue);
        let min = Duration::from_secs(20).into();
        let max = Duration::from_mins(5).into();
        let config = QueueSpec { retry: Some(QueueBackoff { min, max, factor: 2 }), ..QueueSpec::default() };
        retry(self.queue, async || queue.set_config(&config).await.map(drop)).await;

        let mut sent = 0;
        let producer = repeat(self.queue, self.send_every, async || {
            while queue.info().await?.length < self.backlog_max {
                (self.message)(&queue, sent).await?;
                sent += 1;
                if sent >= self.initial {
                    break;
                }
            }
            Ok(())
        });
        let workers = self.workers.iter().map(|worker| self.run_worker(client, &queue, worker));
        tokio::join!(producer, run_all(workers));
    }

    async fn run_worker(&self, client: &Coracle, queue: &Queue, worker: &str) {
        let mut received = 0;
        retry(worker, async || {
            let session = open_session(client, worker).await?;
            loop {
                for job in queue.receive().session(session.id()).wait(LONG_POLL).await? {
                    received += 1;
                    self.process(queue, job, received).await?;
                }
            }
        })
        .await;
    }

    /// Processes a worker's `number`th delivery. The number decides the outcome, so a retried dead letter usually
    /// succeeds. The first deliveries fail, so that there are dead letters from the start.
    async fn process(&self, queue: &Queue, job: Job, number: usize) -> Result<(), Error> {
        let fatal = number <= self.failures.len() || number.is_multiple_of(100);
        let transient = number.is_multiple_of(13);
        if (fatal || transient) && !self.failures.is_empty() && queue.info().await?.dead < DEAD_LETTERS_MAX {
            let reason =
                if fatal { cycle(self.failures, number) } else { "the connection timed out after 10s" };
            return job.nack(&Nack { fatal, reason: Some(reason.to_owned()), ..Nack::default() }).await;
        }
        sleep(self.work.mul_f64(cycle(&[0.6, 1.3, 0.9, 1.5, 0.7], number))).await;
        job.ack().await
    }
}

/// Sends the sales figures of all regions but the south. If a user sends those, the next report starts.
async fn collect_reports(client: &Coracle) {
    let queue = client.queue("daily-sales");
    let barrier = Barrier {
        size: Some(REGIONS.len() as u64),
        contains: Names(REGIONS.map(str::to_owned).into()),
        delivery: Delivery::Batch,
        ..Barrier::default()
    };
    let config = QueueSpec { kind: QueueKind::Barrier, barrier: Some(barrier), ..QueueSpec::default() };
    retry("reporter", async || queue.set_config(&config).await.map(drop)).await;

    repeat("reporter", Duration::from_secs(1), async || {
        // An ID counts once per generation, so sending these again adds nothing.
        for (index, region) in REGIONS.into_iter().enumerate().filter(|(_, region)| *region != "south") {
            let figures = json!({"region": region, "orders": 1200 + vary(index + 1, 900)});
            queue.send(json_value(&figures)).id(region).await?;
        }
        for report in queue.receive().wait(Duration::from_mins(1)).await? {
            report.ack().await?;
        }
        Ok(())
    })
    .await;
}
