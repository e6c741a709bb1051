//! Sends the acknowledgements of `queue work`, one request at a time. A lone one is sent at once, and those that finish
//! meanwhile travel together.

use std::cell::RefCell;

use coracle_client::api::{ErrorCode, Problem};
use coracle_client::{Error, Queue};
use tokio::sync::{Mutex, oneshot};

#[derive(Default)]
pub struct Acks {
    /// At most one for each running job, so they fit into one request.
    waiting: RefCell<Vec<PendingAck>>,
    in_flight: Mutex<()>,
}

struct PendingAck {
    queue: String,
    receipt: String,
    /// Gets whether the receipt was valid. If the request fails or is canceled, this is dropped.
    reply: oneshot::Sender<bool>,
}

impl Acks {
    /// Acknowledges a delivery. The caller whose turn it is sends the request, and only it sees that request's error.
    pub async fn ack(&self, queue: &Queue, receipt: &str) -> Result<(), Error> {
        let is_valid = loop {
            let (reply, mut result) = oneshot::channel();
            let pending = PendingAck { queue: queue.name().to_owned(), receipt: receipt.to_owned(), reply };
            self.waiting.borrow_mut().push(pending);

            let answered = tokio::select! {
                biased;
                answered = &mut result => answered,
                _turn = self.in_flight.lock() => {
                    self.send_waiting(queue).await?;
                    result.await
                }
            };
            if let Ok(is_valid) = answered {
                break is_valid;
            }
        };

        if is_valid {
            return Ok(());
        }
        Err(Problem::from_code(ErrorCode::ReceiptStale, format!("the delivery has ended receipt={receipt}"))
            .into())
    }

    async fn send_waiting(&self, queue: &Queue) -> Result<(), Error> {
        let batch: Vec<_> =
            self.waiting.borrow_mut().extract_if(.., |ack| ack.queue == queue.name()).collect();
        let results = queue.ack_all(batch.iter().map(|ack| ack.receipt.clone()).collect()).await?;
        for PendingAck { receipt, reply, .. } in batch {
            let _ = reply.send(results.items.iter().any(|item| item.ok && item.receipt == receipt));
        }
        Ok(())
    }
}
