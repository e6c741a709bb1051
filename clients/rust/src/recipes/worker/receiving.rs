//! Makes a worker's receives. A busy worker's carry its acknowledgements and do not wait. All others wait for a message.

use std::time::Duration;

use coracle_api::{Effect, ErrorCode};

use super::acks::CarriedAcks;
use super::position::WorkerPosition;
use super::renewal::{OpenDelivery, Renewer};
use super::source::WorkBatch;
use super::{MAX_BATCH, Worker};
use crate::clock::BootInstant;
use crate::recipes::queue::generation::check_batch;
use crate::recipes::receive::{MAX_RECEIVE_POLL, ReceiveOptions};
use crate::{Error, Session};

type Deliveries<B> = Vec<(<B as WorkBatch>::Message, OpenDelivery)>;

/// The parts of a running worker that its receives need.
pub(super) struct WorkerReceiver<'a, M> {
    pub worker: &'a Worker<M>,
    pub renewer: &'a Renewer,
    pub position: &'a WorkerPosition,
    /// How long a receive waits. One that waits for a whole poll keeps its position for the next.
    pub wait: Duration,
}

impl<M> WorkerReceiver<'_, M> {
    /// Receives messages for `free` handlers and for those that it frees, and starts to renew their deliveries.
    pub async fn receive<B: WorkBatch>(&self, free: usize) -> Result<Deliveries<B>, Error> {
        let acks = self.renewer.acks();
        let can_carry = self.position.can_carry_acks(self.worker.session.is_some());

        let deliveries = if can_carry && let Some(carried) = acks.carry() {
            self.acknowledge_and_receive::<B>(free, carried).await
        } else {
            acks.release();
            if free == 0 {
                return Ok(Vec::new());
            }
            self.worker.outlast(|| self.wait_for_messages::<B>(free)).await?
        };

        // The next receive may find messages without waiting only if this one has found some.
        if deliveries.is_empty() {
            acks.release();
        } else {
            acks.hold();
        }
        Ok(deliveries)
    }

    async fn wait_for_messages<B: WorkBatch>(&self, free: usize) -> Result<Deliveries<B>, Error> {
        let (options, own) = self.prepare::<B>(free).await?;

        // A loss of the session does not cancel this, because the response may have deliveries that outlast it.
        let received = self.receive_batch::<B>(&options, Vec::new()).await;
        let code = received.as_ref().err().and_then(Error::error_code);
        if code == Some(ErrorCode::SessionRequired) && options.session.is_none() {
            self.position.require_session();
            return Ok(Vec::new());
        }

        let (batch, since) = received?;
        self.open(batch, since, own).await
    }

    /// Returns no error. If its cause lasts, the ordinary receive that follows finds it too.
    async fn acknowledge_and_receive<B: WorkBatch>(
        &self,
        free: usize,
        carried: CarriedAcks<'_>,
    ) -> Deliveries<B> {
        let request = async {
            let (options, own) = self.prepare::<B>(free + carried.receipts.len()).await?;
            // Separate acknowledgements are exempt from overload and limits, so a rejection is not worth retrying.
            let options =
                ReceiveOptions { wait: Duration::ZERO, keeps_position: false, has_fallback: true, ..options };
            let (batch, since) = self.receive_batch::<B>(&options, carried.receipts.clone()).await?;
            Ok::<_, Error>((batch, since, own))
        };

        match request.await {
            Ok((batch, since, own)) => {
                carried.settle(batch.ack_results());
                self.open(batch, since, own)
                    .await
                    .inspect_err(|error| self.worker.report(error))
                    .unwrap_or_default()
            }
            Err(error) => {
                // A proxy may limit the query, and would reject the next one too.
                if !self.worker.survives(&error) {
                    self.position.separate_acks();
                }

                if error.effect() == Effect::None {
                    carried.settle(&[]);
                } else {
                    drop(carried);
                    self.worker.report(&error);
                }
                Vec::new()
            }
        }
    }

    /// Returns the options of a waiting receive, and the worker's own session if they name it.
    async fn prepare<B: WorkBatch>(&self, free: usize) -> Result<(ReceiveOptions, Option<Session>), Error> {
        let Worker { session, owner, .. } = self.worker;
        let own = if session.is_some() { None } else { self.position.own_session().await? };
        let session = session.as_ref().or(own.as_ref()).map(Session::id);

        let options = ReceiveOptions {
            max: u32::try_from(free.min(MAX_BATCH)).unwrap_or(1),
            wait: self.wait,
            visibility: Some(self.renewer.visibility()),
            session,
            owner: owner.clone(),
            keeps_position: B::KEEPS_POSITION && self.wait >= MAX_RECEIVE_POLL && session.is_some(),
            detaches: own.is_some(),
            has_fallback: false,
        };
        Ok((options, own))
    }

    async fn receive_batch<B: WorkBatch>(
        &self,
        options: &ReceiveOptions,
        acks: Vec<String>,
    ) -> Result<(B, BootInstant), Error> {
        let on_gap = self.worker.on_gap.clone();
        let report_gap = move |batch: &B| {
            if let Some(gap) = batch.gap()
                && let Some(callback) = &on_gap
            {
                callback(&gap);
            }
        };

        let received = self.worker.source.receive(options, acks, report_gap.clone()).await;
        let (batch, since) = received.inspect_err(|error| {
            if matches!(error.error_code(), Some(ErrorCode::SessionExpired | ErrorCode::EpochChanged)) {
                self.position.discard_own_session();
            }
        })?;
        report_gap(&batch);
        Ok((batch, since))
    }

    async fn open<B: WorkBatch>(
        &self,
        batch: B,
        since: BootInstant,
        own: Option<Session>,
    ) -> Result<Deliveries<B>, Error> {
        let own = own.filter(|_| batch.is_attached());
        if own.is_some() {
            self.position.require_session();
        }

        let deliveries = self.renewer.open(batch.into_items()?, since, own.as_ref());
        for (message, _) in &deliveries {
            if let Some(message) = B::queue_message(message) {
                check_batch(&self.worker.source, message).await?;
            }
        }
        Ok(deliveries)
    }
}
