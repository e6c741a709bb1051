//! Implements `hold=true` for all resource types: a stream of frames that keeps a session alive while the connection is
//! open.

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

/// A hold stream that starts once its claim is made. Its stream slot and format are fixed before anything is proposed.
pub struct Opening {
    pub hold: Hold,
    pub reader: Reader,
    pub place: Admitted,
}

/// The client that reads a hold stream, and the format that it requested.
pub struct Reader {
    sse: bool,
    link: Weak<Link>,
    pass: Pass,
    idle_timeout: Duration,
}

/// Parses the format and reserves a stream slot, so that neither can fail after the claim is made.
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

/// Like [`prepare`], for a stream of message deliveries. Returns `None` without a `hold`.
pub fn deliveries(call: &mut Call, hold: Option<Hold>, raw: bool, acks: bool) -> Answer<Option<Opening>> {
    let Some(hold) = hold else { return Ok(None) };
    if raw {
        return Err(bad_query("format", "raw cannot be combined with hold"));
    }
    if acks {
        return Err(bad_query(
            "acks",
            "cannot be combined with hold; acknowledge messages in separate requests",
        ));
    }
    opening(call, hold).map(Some)
}

/// Turns a hold stream into a response. `own` writes the frames that are specific to the resource type.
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
