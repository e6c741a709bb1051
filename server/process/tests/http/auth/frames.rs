//! Tests that a stream checks its permissions before each frame, and not only when a revocation wakes it.

use std::borrow::Cow;
use std::sync::Arc;

use coracle_api::ErrorCode;
use coracle_app::App;
use coracle_app::auth::pipeline::{Authentication, GuardedEndpoint, GuardedRequest};
use coracle_app::auth::{ClientIdentity, RequestCredentials};
use coracle_recipes::{auth, lock};
use coracle_server::Config;
use coracle_store::auth::Verb;
use futures::{StreamExt, stream};
use tokio::runtime::Handle;
use tokio::task::block_in_place;

use super::start_with_auth;

struct StreamEndpoint;

impl GuardedEndpoint for StreamEndpoint {
    fn name(&self) -> &'static str {
        "stream"
    }

    fn action(&self) -> Cow<'static, str> {
        self.name().into()
    }

    fn authentication(&self) -> Authentication {
        Authentication::Required
    }

    fn is_setup(&self) -> bool {
        false
    }

    fn exposes_state(&self) -> bool {
        true
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_frame_is_withheld_if_its_permission_ends_while_it_is_produced() {
    let (server, admin) = start_with_auth().await;
    let team = admin.token_with_rules("team", &["read locks/a"]).await;
    let app = App::new(server.node().clone(), Config::default());
    let identity = Arc::new(ClientIdentity::new(None, &[], None, false));
    let credentials = RequestCredentials::parse(team.authorization.as_deref().map(str::as_bytes));
    let mut request = GuardedRequest::new(app, identity, StreamEndpoint);
    request.admit(Some(&credentials), || false).await.unwrap();
    request.require(|| Verb::Read.on(auth::object(lock::RESOURCE_TYPE, "a"))).await.unwrap();

    // The rule is removed within one poll of the stream, so the revocation watcher cannot notice it in time.
    let frames = stream::iter(1..=3).inspect(|&number| {
        if number == 2 {
            block_in_place(|| Handle::current().block_on(admin.allow("team", &["read locks/b"])));
        }
    });
    let sent: Vec<_> = request.stream(frames).map(|frame| frame.map_err(|error| error.code)).collect().await;
    assert_eq!(sent, [Ok(1), Err(ErrorCode::PermissionDenied)]);
}
