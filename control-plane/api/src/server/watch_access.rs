//! Ends an open watch or stream when the gate would no longer admit its request.

use std::{pin::Pin, sync::Arc, task::Context, time::Duration};

use tokio::time::{Instant, Sleep};

use super::{
    Server,
    gate::{authenticate, check_impersonation},
    peer::Peer,
    read_warning,
};
use crate::auth::{Attributes, Authenticator, UserInfo, chain};

/// A bearer token is verified again before an event is sent, but at most this often, because that takes a signature check.
const TOKEN_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// How often a watch without events is checked.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The credential and the permission with which a watch was opened.
pub(super) struct WatchAccess {
    pub peer: Arc<Peer>,
    pub bearer: Option<String>,
    pub authenticated_user: Arc<UserInfo>,
    /// The authenticator of the login, if the expiry of its token is forgiven. See [`Authenticator::is_login`].
    pub login: Option<Arc<dyn Authenticator>>,
    /// The identity that the request asked to impersonate, if any.
    pub impersonated: Option<UserInfo>,
    /// The user that is authorized, which differs from the authenticated one under impersonation.
    pub user: Arc<UserInfo>,
    pub attributes: Attributes,
    /// Whether the response had a [`read_warning`].
    pub was_warned: bool,
    /// When the credential was last verified, and the generation of the authenticators at that time.
    pub verified: Option<(Instant, u64)>,
    /// The timer of the next check without an event. The many watches of agents have none.
    pub idle_check: Option<Pin<Box<Sleep>>>,
}

impl WatchAccess {
    pub(crate) fn idle_timer() -> Pin<Box<Sleep>> {
        Box::pin(tokio::time::sleep(IDLE_CHECK_INTERVAL))
    }

    /// Returns whether the watch may go on.
    fn is_valid(&mut self, server: &Server) -> bool {
        let generation = chain::edition(&server.authenticators);
        let is_verified = self.verified.is_some_and(|(at, known)| {
            known == generation && (self.bearer.is_none() || at.elapsed() < TOKEN_CHECK_INTERVAL)
        });
        if !is_verified {
            let (bearer, known) = (self.bearer.as_deref(), &self.authenticated_user);
            let holds = match self.login.as_ref().zip(bearer) {
                Some((login, bearer)) => login.login_holds(bearer, known),
                None => authenticate(server, &self.peer, bearer).is_ok_and(|user| user == *known),
            };
            if !holds {
                return false;
            }
            self.verified = Some((Instant::now(), generation));
        }
        let may_impersonate = |requested: &UserInfo| {
            check_impersonation(
                server,
                &self.authenticated_user,
                requested,
                &self.attributes,
            )
            .is_ok()
        };
        self.impersonated.as_ref().is_none_or(may_impersonate)
            && chain::authorize(&server.authorizers, &self.user, &self.attributes).allowed
    }

    /// Returns whether a relayed stream may go on. A revocation ends it before its next chunk, and any other change at the next check.
    pub(crate) fn allows_chunk(&mut self, server: &Server, context: &mut Context<'_>) -> bool {
        let is_current = (self.verified)
            .is_some_and(|(_, known)| known == chain::edition(&server.authenticators));
        (is_current || self.is_valid(server)) && self.is_valid_while_idle(server, context)
    }

    /// Returns whether the watch may send an event. It ends instead if a Warning has arisen since its headers were sent.
    pub(crate) fn allows_event(&mut self, server: &Server) -> bool {
        self.is_valid(server)
            && (self.was_warned || read_warning::find(server, &self.attributes).is_none())
    }

    /// Returns whether a watch without events may go on, and arranges for its task to be woken for the next check.
    pub(crate) fn is_valid_while_idle(
        &mut self,
        server: &Server,
        context: &mut Context<'_>,
    ) -> bool {
        while let Some(timer) = &mut self.idle_check
            && timer.as_mut().poll(context).is_ready()
        {
            timer.as_mut().reset(Instant::now() + IDLE_CHECK_INTERVAL);
            if !self.is_valid(server) {
                return false;
            }
        }
        true
    }
}
