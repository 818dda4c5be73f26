//! SaslHandshake and SaslAuthenticate. `security::login` has the exchange.

use highwater_base::Now;
use highwater_port::Outbox;
use highwater_wire::DecodeError;
use highwater_wire::sasl_authenticate::SaslAuthenticateRequest;
use highwater_wire::sasl_handshake::SaslHandshakeRequest;

use crate::base::message::Message;
use crate::base::request::Arrived;
use crate::shard::Shard;

pub(super) fn handle_handshake(
    shard: &mut Shard,
    _now: Now,
    arrived: &Arrived<'_>,
    out: &mut Outbox<Message>,
) -> Result<(), DecodeError> {
    let decoded = arrived.decode(SaslHandshakeRequest::parse)?;
    shard
        .login(out)
        .choose_mechanism(&arrived.request, decoded.mechanism);
    Ok(())
}

pub(super) fn handle_authenticate(
    shard: &mut Shard,
    now: Now,
    arrived: &Arrived<'_>,
    out: &mut Outbox<Message>,
) -> Result<(), DecodeError> {
    let decoded = arrived.decode(SaslAuthenticateRequest::parse)?;
    shard
        .login(out)
        .authenticate(now, arrived.request, decoded.auth_bytes);
    Ok(())
}
