//! A simulated client of the service layer, including the latency between the client and a node.
//!
//! A request is a closure over `App` and `Caller` that runs inside a node's process, as an HTTP handler would. If the
//! client disconnects, the request is dropped as soon as the node notices.

use std::cell::Cell;
use std::fmt::{Debug, Display};
use std::rc::Rc;
use std::time::Duration;

use coracle_api::{Effect, Retry};
use coracle_app::soon::Soon;
use coracle_app::{App, Caller, Fault};
use coracle_store::{Idempotency, Principal};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::cluster::Cluster;
use crate::dice::Dice;
use crate::story::{self, Time};

/// A simulated client that sends requests to the nodes of a cluster.
pub struct Client {
    pub name: String,
    pub dice: Dice,
    /// The number of retries that were rejected while an earlier attempt could still arrive. An idempotency key does
    /// not record rejections, so that attempt may still take effect.
    pub strays: Cell<u32>,
    cluster: Rc<Cluster>,
    /// Selects the node to call. It advances after a failure, and sometimes at random.
    turn: Cell<usize>,
}

/// One call, as the client observed it.
#[derive(Debug, Clone)]
pub struct Call<T> {
    pub asked: Time,
    pub answered: Time,
    pub told: Told<T>,
}

/// The outcome of a call, as far as the client knows.
#[derive(Debug, Clone)]
pub enum Told<T> {
    Yes(T),
    /// The node reported that the call had no effect.
    No(Fault),
    /// There was no response, or an error that leaves the outcome unknown. The call may still take effect.
    Unknown,
}

impl<T> Call<T> {
    pub fn yes(&self) -> Option<&T> {
        if let Told::Yes(answer) = &self.told { Some(answer) } else { None }
    }

    pub fn no(&self) -> Option<&Fault> {
        if let Told::No(fault) = &self.told { Some(fault) } else { None }
    }

    /// Whether a client would retry the call.
    pub fn is_open(&self) -> bool {
        let passes = |fault: &Fault| matches!(fault.retry(), Retry::SameRequest | Retry::OtherNode);
        self.yes().is_none() && self.no().is_none_or(passes)
    }
}

impl Client {
    pub fn new(cluster: Rc<Cluster>, name: &str, dice: Dice) -> Self {
        Self { name: name.into(), strays: Cell::new(0), turn: Cell::new(dice.draw(0..60)), dice, cluster }
    }

    /// Adds a line to the trace.
    pub fn tell(&self, subject: &str, what: impl Display) {
        story::tell(&self.name, subject, what);
    }

    /// A new idempotency key.
    pub fn key(&self) -> Idempotency {
        Idempotency { key: format!("{}-{:x}", self.name, self.dice.any()).into(), fingerprint: 0 }
    }

    /// Sends later requests to the next node.
    pub fn move_on(&self) {
        self.turn.update(|turn| turn + 1);
    }

    /// Sends one request to one node. The request is abandoned when the timeout passes or this future is dropped.
    pub async fn call<T: Debug + 'static>(
        &self,
        subject: &str,
        what: impl Display,
        patience: Duration,
        request: impl AsyncFnOnce(App, Caller) -> Result<T, Fault> + 'static,
    ) -> Call<T> {
        let asked = story::now();
        let once =
            async move |app, caller, out: Out<T>| request(app, caller).await.map(|answer| out.say(answer));
        let told = match timeout(patience, self.stream(subject, what, once).next()).await {
            Ok(Some(Ok(answer))) => Told::Yes(answer),
            Ok(Some(Err(fault))) if fault.effect == Effect::None => Told::No(fault),
            Ok(_) => Told::Unknown,
            Err(_) => {
                self.tell(subject, "times out");
                self.move_on();
                Told::Unknown
            }
        };
        Call { asked, answered: story::now(), told }
    }

    /// Retries a request with one idempotency key on one node after another until its outcome is known.
    pub async fn insist<T: Debug + 'static>(
        &self,
        subject: &str,
        what: impl Display,
        patience: Duration,
        request: impl AsyncFn(App, Caller) -> Result<T, Fault> + 'static,
    ) -> Call<T> {
        let (asked, key, request) = (story::now(), self.key(), Rc::new(request));
        let (mut patience, mut is_in_doubt) = (patience, false);
        loop {
            let (idempotency, request) = (Some(key.clone()), request.clone());
            let keyed = async move |app, caller| request(app, Caller { idempotency, ..caller }).await;
            let call = self.call(subject, &what, patience, keyed).await;
            is_in_doubt |= matches!(call.told, Told::Unknown);
            if !call.is_open() {
                self.strays.update(|strays| strays + u32::from(is_in_doubt && call.no().is_some()));
                return Call { asked, ..call };
            }
            patience += Duration::from_millis(100);
            self.dice.rest(10..=200).await;
        }
    }

    /// Sends a request that can have any number of responses. Dropping the stream disconnects.
    pub fn stream<T: Debug + 'static>(
        &self,
        subject: &str,
        what: impl Display,
        request: impl AsyncFnOnce(App, Caller, Out<T>) -> Result<(), Fault> + 'static,
    ) -> Stream<'_, T> {
        if self.dice.chance(0.2) {
            self.move_on();
        }
        let machine = self.cluster.door(self.turn.get());
        self.tell(subject, format_args!("sends to {}: {what}", machine.host.name));
        let (answers, inbox) = unbounded_channel();
        let (cluster, out) = (self.cluster.clone(), Out { answers, cluster: self.cluster.clone() });
        machine.run(async move |app| {
            sleep(cluster.weather.way()).await;
            let caller = Caller::new(Principal("anonymous".into()), Instant::now(), app.deadline());
            let last = Out { answers: out.answers.clone(), cluster };
            let is_gone = async {
                last.answers.closed().await;
                sleep(last.cluster.weather.way()).await;
            };
            tokio::select! {
                biased;
                () = is_gone => {}
                ended = request(app, caller, out) => ended.unwrap_or_else(|fault| last.send(Err(fault))),
            }
        });
        Stream { client: self, subject: subject.into(), inbox, next: None }
    }
}

/// A response and its arrival time.
type Answer<T> = (Instant, Result<T, Fault>);

/// The node's end of a stream.
pub struct Out<T> {
    answers: UnboundedSender<Answer<T>>,
    cluster: Rc<Cluster>,
}

impl<T> Out<T> {
    /// Sends a response. It must be plain data, because it leaves the simulated process.
    pub fn say(&self, answer: T) {
        self.send(Ok(answer));
    }

    fn send(&self, answer: Result<T, Fault>) {
        let _ = self.answers.send((Instant::now() + self.cluster.weather.way(), answer));
    }
}

/// The caller's end of a stream.
pub struct Stream<'a, T> {
    client: &'a Client,
    subject: String,
    inbox: UnboundedReceiver<Answer<T>>,
    next: Option<Answer<T>>,
}

impl<T: Debug> Stream<'_, T> {
    /// Returns the next response, or `None` once the connection is closed. This is cancel-safe.
    pub async fn next(&mut self) -> Option<Result<T, Fault>> {
        let Self { client, subject, inbox, next } = self;
        if next.is_none() {
            *next = inbox.recv().await;
        }
        // Even a refused connection takes its time.
        sleep_until(next.as_ref().map_or_else(|| Instant::now() + Duration::from_millis(5), |(at, _)| *at))
            .await;
        let answer = next.take().map(|(_, answer)| answer);
        match &answer {
            Some(Ok(answer)) => client.tell(subject, format_args!("receives {answer:?}")),
            Some(Err(fault)) => {
                client.tell(subject, format_args!("receives {}: {}", fault.code, fault.detail));
            }
            None => client.tell(subject, "has no connection"),
        }
        if !matches!(answer, Some(Ok(_))) {
            client.move_on();
        }
        answer
    }
}

/// Waits for a response that may be deferred.
pub async fn awaited<T>(soon: Soon<T>) -> Result<T, Fault> {
    match soon {
        Soon::Now(answer) => Ok(answer),
        Soon::Later(answer) => answer.await,
    }
}
