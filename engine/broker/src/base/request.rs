//! A client's request: its place among those of its connection, how it lies in its frame, and what is
//! kept of it until it is answered.

use highwater_port::{ConnectionId, Frame};
use highwater_wire::header::RequestHeader;
use highwater_wire::{ApiKey, DecodeError};

/// A request's place: which connection and slot, and how the response is to be encoded.
#[derive(Clone, Copy, Debug)]
pub struct Request {
    pub connection: ConnectionId,
    pub sequence: u64,
    pub api_key: ApiKey,
    pub version: i16,
    pub correlation_id: i32,
}

/// A request in its frame.
#[derive(Clone, Copy, Debug)]
pub struct Arrived<'a> {
    pub request: Request,
    pub frame: &'a Frame<'a>,
    /// Where the body begins in the frame.
    pub body_at: usize,
}

impl<'a> Arrived<'a> {
    /// The request's body.
    #[must_use]
    pub fn body(&self) -> &'a [u8] {
        self.frame.bytes().get(self.body_at..).unwrap_or_default()
    }

    /// Decodes the body in the request's version.
    ///
    /// # Errors
    /// Bytes that are no such request.
    pub fn decode<T>(
        &self,
        parse: impl FnOnce(i16, &'a [u8]) -> Result<T, DecodeError>,
    ) -> Result<T, DecodeError> {
        parse(self.request.version, self.body())
    }

    /// What the client calls itself, in its own encoding.
    #[must_use]
    pub fn client_id(&self) -> &'a [u8] {
        let header = RequestHeader::parse(self.frame.bytes());
        let (header, _) = header.expect("the header decoded when the request was admitted");
        header.client_id.unwrap_or_default()
    }

    /// Keeps the request until it can be answered, with its body, which the response repeats.
    #[must_use]
    pub fn hold(&self) -> HeldRequest {
        self.hold_with(self.body().to_vec())
    }

    /// The same with another body.
    #[must_use]
    pub fn hold_with(&self, body: Vec<u8>) -> HeldRequest {
        HeldRequest {
            request: self.request,
            body,
        }
    }
}

/// A request that is answered later.
#[derive(Debug)]
pub struct HeldRequest {
    pub request: Request,
    body: Vec<u8>,
}

impl HeldRequest {
    /// A request whose body is no longer needed.
    pub fn bare(request: Request) -> HeldRequest {
        HeldRequest {
            request,
            body: Vec::new(),
        }
    }

    /// Decodes the body again: it is shorter than what was decoded, and that would borrow from it.
    ///
    /// # Panics
    /// When the body was not decoded before the request was held.
    pub fn decode<'a, T>(
        &'a self,
        parse: impl FnOnce(i16, &'a [u8]) -> Result<T, DecodeError>,
    ) -> T {
        parse(self.request.version, &self.body).expect("the body decoded when the request came")
    }
}

/// What becomes of a frame that may run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// Its request has begun.
    Begun,
    /// It has to come again when the connection is resumed.
    NotYet,
}
