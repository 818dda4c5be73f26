//! SaslHandshake and SaslAuthenticate. `owners::logins` has the exchange.

use highwater_wire::sasl_authenticate::SaslAuthenticateRequest;
use highwater_wire::sasl_handshake::SaslHandshakeRequest;

use super::{Context, Handled, Owners};
use crate::base::request::Arrived;

pub(super) fn handle_handshake(
    cx: &mut Context<'_>,
    owners: &mut Owners,
    arrived: &Arrived<'_>,
) -> Handled {
    let decoded = arrived.decode(SaslHandshakeRequest::parse)?;
    owners
        .logins
        .with(cx.core, cx.out)
        .choose_mechanism(&arrived.request, decoded.mechanism);
    Ok(())
}

pub(super) fn handle_authenticate(
    cx: &mut Context<'_>,
    owners: &mut Owners,
    arrived: &Arrived<'_>,
) -> Handled {
    let decoded = arrived.decode(SaslAuthenticateRequest::parse)?;
    owners
        .logins
        .with(cx.core, cx.out)
        .authenticate(cx.now, arrived.request, decoded.auth_bytes);
    Ok(())
}
