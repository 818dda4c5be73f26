//! A server that acknowledges every record and stores none. It never sleeps, so a round trip to it shows
//! what the client adds. Every topic exists, and has one partition.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};

use highwater_wire::api_versions::{ApiVersion, ApiVersionsResponse};
use highwater_wire::header::{RequestHeader, encode_response_header};
use highwater_wire::init_producer_id::InitProducerIdResponse;
use highwater_wire::metadata::{
    MetadataRequest, MetadataResponse, MetadataResponseBroker, MetadataResponsePartition,
    MetadataResponseTopic,
};
use highwater_wire::produce::{
    PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceResponse,
};
use highwater_wire::{ApiKey, Array};

use crate::Outcome;

/// With their highest versions. librdkafka writes the current record format only if Fetch is offered.
const APIS: [(ApiKey, i16); 5] = [
    (ApiKey::Produce, 9),
    (ApiKey::Fetch, 11),
    (ApiKey::Metadata, 9),
    (ApiKey::ApiVersions, 4),
    (ApiKey::InitProducerId, 4),
];
/// Looking for new connections is a system call, which would delay responses.
const POLLS_PER_ACCEPT: usize = 10_000;

fn metadata(own: SocketAddr, version: i16, body: &[u8], out: &mut Vec<u8>) -> Outcome {
    let partitions = [MetadataResponsePartition {
        replica_nodes: Array::from(&[0]),
        isr_nodes: Array::from(&[0]),
        ..Default::default()
    }];
    let request = MetadataRequest::parse(version, body)?;
    let topics =
        Vec::from_iter(
            request
                .topics
                .into_iter()
                .flatten()
                .map(|topic| MetadataResponseTopic {
                    name: topic.name,
                    partitions: Array::from(&partitions),
                    ..Default::default()
                }),
        );

    let host = own.ip().to_string();
    let brokers = [MetadataResponseBroker {
        host: &host,
        port: own.port().into(),
        ..Default::default()
    }];
    let response = MetadataResponse {
        brokers: Array::from(&brokers),
        topics: Array::from(&topics),
        ..Default::default()
    };
    Ok(response.encode(version, out)?)
}

struct Connection {
    stream: TcpStream,
    received: Vec<u8>,
    response: Vec<u8>,
    /// It is right for batches of one record.
    next_offset: i64,
}

impl Connection {
    fn produce(&mut self, version: i16, body: &[u8]) -> Outcome {
        let request = ProduceRequest::parse(version, body)?;
        let partitions = [PartitionProduceResponse {
            base_offset: self.next_offset,
            ..Default::default()
        }];
        let topics = [TopicProduceResponse {
            name: request.topic_data.iter().next().ok_or("no topic")?.name,
            partition_responses: Array::from(&partitions),
            ..Default::default()
        }];
        let response = ProduceResponse {
            responses: Array::from(&topics),
            ..Default::default()
        };
        self.next_offset += 1;
        Ok(response.encode(version, &mut self.response)?)
    }

    fn respond(&mut self, frame: &[u8]) -> Outcome {
        let (header, body_at) = RequestHeader::parse(frame)?;
        let (version, body) = (header.api_version, &frame[body_at..]);
        let (api, _) = APIS
            .into_iter()
            .find(|it| it.0 as i16 == header.api_key)
            .ok_or("another API")?;
        self.response.clear();
        self.response.extend_from_slice(&[0; 4]);
        encode_response_header(api, version, header.correlation_id, &mut self.response);

        match api {
            ApiKey::Produce => self.produce(version, body)?,
            ApiKey::Metadata => {
                metadata(self.stream.local_addr()?, version, body, &mut self.response)?
            }
            ApiKey::InitProducerId => {
                let response = InitProducerIdResponse {
                    producer_id: 1,
                    ..Default::default()
                };
                response.encode(version, &mut self.response)?;
            }
            ApiKey::ApiVersions => {
                let offered = APIS.map(|(api, max_version)| ApiVersion {
                    api_key: api as i16,
                    min_version: 0,
                    max_version,
                });
                let response = ApiVersionsResponse {
                    api_keys: Array::from(&offered),
                    ..Default::default()
                };
                response.encode(version, &mut self.response)?;
            }
            _ => return Err("it stores no records".into()),
        }

        let length = self.response.len() as u32 - 4;
        self.response[..4].copy_from_slice(&length.to_be_bytes());
        Ok(self.stream.write_all(&self.response)?)
    }

    /// An error ends the connection.
    fn poll(&mut self, buffer: &mut [u8]) -> Outcome {
        let count = match self.stream.read(buffer) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
            Ok(0) => return Err("closed".into()),
            result => result?,
        };

        let mut received = std::mem::take(&mut self.received);
        received.extend_from_slice(&buffer[..count]);
        while let Some((length, rest)) = received.split_first_chunk()
            && let Some(frame) = rest.get(..u32::from_be_bytes(*length) as usize)
        {
            self.respond(frame)?;
            received.drain(..4 + frame.len());
        }
        self.received = received;
        Ok(())
    }
}

/// Serves on a free port of loopback, until a signal ends the process.
pub fn run() -> Outcome {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    listener.set_nonblocking(true)?;
    println!("ready on {}", listener.local_addr()?);

    let (mut connections, mut buffer) = (Vec::new(), vec![0; 64 << 10]);
    loop {
        if let Ok((stream, _)) = listener.accept() {
            stream.set_nodelay(true)?;
            stream.set_nonblocking(true)?;
            connections.push(Connection {
                stream,
                received: Vec::new(),
                response: Vec::new(),
                next_offset: 0,
            });
        }
        for _ in 0..POLLS_PER_ACCEPT {
            connections.retain_mut(|connection| connection.poll(&mut buffer).is_ok());
        }
    }
}
