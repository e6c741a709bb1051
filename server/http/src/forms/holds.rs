//! ⑦ `hold=true`: what lives as long as its connection, as frames. The same on every family.

use std::sync::Weak;
use std::time::Duration;

use coracle_api::{self as api, HoldFrame};
use coracle_app::Admitted;
use coracle_app::access::{Counted, Pass};
use coracle_app::claim::Standing;
use coracle_app::hold::{Frame, Held, Hold, Stream};
use coracle_store::{Revision, SessionId};

use crate::ask::call::Call;
use crate::ask::read::Format;
use crate::door::link::{Link, Presence};
use crate::door::message::Response;
use crate::say::frame::{self, Frames};
use crate::say::problem::{Answer, Refused, bad_query};
use crate::say::wire;

/// A stream that shall begin once its claim is made: its place and its form are settled before anything is proposed.
pub struct Opening {
    pub hold: Hold,
    pub reader: Reader,
    pub place: Admitted,
}

/// Who reads the stream, and in which form.
pub struct Reader {
    sse: bool,
    link: Weak<Link>,
    pass: Pass,
    idle_timeout: Duration,
}

/// Settle what can be settled before the claim.
pub fn opening(call: &mut Call, hold: Hold) -> Answer<Opening> {
    let format = call.format(&[("ndjson", Format::Ndjson), ("sse", Format::Sse)])?;
    let idle_timeout = call.edge.config.idle_timeout.as_duration();
    let reader = Reader {
        sse: format == Some(Format::Sse),
        link: call.peer.link.clone(),
        pass: call.pass.clone(),
        idle_timeout,
    };
    call.pass.count(&call.edge, Counted::Stream)?;
    Ok(Opening { hold, reader, place: call.edge.open_stream()? })
}

/// The same for a stream of deliveries.
pub fn deliveries(call: &mut Call, hold: Option<Hold>, raw: bool, acks: bool) -> Answer<Option<Opening>> {
    let Some(hold) = hold else { return Ok(None) };
    if raw {
        return Err(bad_query("format", "a stream is not raw"));
    }
    if acks {
        return Err(bad_query("acks", "not together with hold: acknowledge by requests of their own"));
    }
    opening(call, hold).map(Some)
}

/// The stream as an answer; `own` writes what only this kind of it tells.
pub fn response<H: Held>(
    reader: Reader,
    revision: Revision,
    mut stream: Stream<H>,
    own: impl Fn(&mut Frames, H::News) + Send + Copy + 'static,
) -> Response {
    let Reader { sse, link, pass, idle_timeout } = reader;
    stream.set_listener(Presence::holding(link, stream.ttl().as_duration(), idle_timeout));
    let session = stream.session();
    stream.set_pass(pass);
    let frames =
        futures::stream::unfold((stream, Frames::new(sse)), move |(mut stream, mut frames)| async move {
            while frames.is_empty() {
                for frame in stream.next().await? {
                    write(&mut frames, session, frame, own);
                }
            }
            Some((frames.take(), (stream, frames)))
        });
    frame::response(sse, revision, frames)
}

fn write<T>(frames: &mut Frames, session: SessionId, told: Frame<T>, own: impl Fn(&mut Frames, T)) {
    let session = wire::session(session);
    let (kind, frame) = match told {
        Frame::Own(news) => return own(frames, news),
        Frame::Fault(fault) => return frames.error(&Refused::from(fault).0),
        Frame::Opened { ttl, valid_for } => ("opened", HoldFrame::Opened { session, ttl, valid_for }),
        Frame::Waiting(Standing { position, blockers, .. }) => {
            let blockers = blockers.iter().map(wire::blocker).collect();
            ("waiting", HoldFrame::Waiting { position, blockers })
        }
        Frame::Acquired { token, mode, valid_for } => {
            let mode = mode.map(wire::mode);
            let granted = api::Granted { mode, ..api::Granted::new(session, token.0, valid_for) };
            ("acquired", HoldFrame::Acquired(granted))
        }
        Frame::Held { valid_for } => ("held", HoldFrame::Held { valid_for }),
        Frame::Overdue(since) => {
            ("overdue", HoldFrame::Overdue { since: api::Instant::from_unix_ms(since.0) })
        }
        Frame::Lost { reason, detail } => ("lost", HoldFrame::Lost { reason, detail }),
        Frame::Bye(why) => ("bye", HoldFrame::Bye { reason: why.into() }),
    };
    frames.object(kind, &frame);
}
