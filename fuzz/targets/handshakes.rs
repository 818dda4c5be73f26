//! TLS records in any fragmentation, before and after the handshake; certificates; PEM.

#![no_main]

use std::sync::LazyLock;

use highwater_tls::ClientTls;
use highwater_tls::certificate::Certificate;
use highwater_tls::keys::{ClientAuth, KeyFiles, Keys};
use highwater_tls::pem::Pem;
use highwater_tls::trust::Approval;
use libfuzzer_sys::fuzz_target;

/// A CA with name constraints.
const CONSTRAINED: &[u8] = include_bytes!("../../net/tls/samples/constrained.der");

static ENDS: LazyLock<(Keys, ClientTls, Vec<u8>)> = LazyLock::new(|| {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
    let path = std::env::temp_dir().join(format!("highwater-fuzz-{}.pem", std::process::id()));
    std::fs::write(&path, made.cert.pem() + &made.signing_key.serialize_pem()).expect("writable");
    let pem = Pem::read(&path).expect("readable");
    let files = KeyFiles {
        chain: path.clone(),
        key: path.clone(),
        authorities: path.clone(),
        client_auth: ClientAuth::Requested,
        ..KeyFiles::default()
    };
    let keys = Keys::load(files, 1 << 31).expect("valid");
    std::fs::remove_file(path).expect("removable");
    (
        keys,
        ClientTls::new(Some(&pem), Some((&pem, &pem))).expect("valid"),
        made.cert.der().to_vec(),
    )
});

/// Three bytes of the input change one byte of something valid.
fn changed(mut valid: Vec<u8>, changes: &[u8]) -> Vec<u8> {
    for [high, low, byte] in changes.as_chunks().0 {
        let at = usize::from(u16::from_be_bytes([*high, *low])) % valid.len();
        valid[at] = *byte;
    }
    valid
}

fuzz_target!(|input: &[u8]| {
    let [kind, chunk, bytes @ ..] = input else {
        return;
    };
    let (keys, client, certificate) = &*ENDS;
    let (mut server, connect) = (keys.current().accept().expect("valid"), || {
        client.connect("localhost").expect("valid")
    });
    let mut received = match kind {
        0..32 => return drop(Certificate::parse(bytes)),
        32..96 => return drop(Certificate::parse(&changed(certificate.clone(), bytes))),
        96..112 => return drop(Pem::new("", &String::from_utf8_lossy(bytes)).certificates()),
        112..160 => changed(connect().output, bytes),
        160..168 => {
            let mut client = connect();
            for _ in 0..=kind % 2 {
                server
                    .receive(&mut std::mem::take(&mut client.output), &mut |_| {})
                    .expect("valid");
                client
                    .receive(&mut std::mem::take(&mut server.output), &mut |_| {})
                    .expect("valid");
            }
            bytes.to_vec()
        }
        168..200 => {
            let intermediate = changed(CONSTRAINED.to_vec(), bytes);
            let chain = [CONSTRAINED.into(), intermediate.into()];
            return assert!(keys.current().review(&chain, Approval::default()).is_err());
        }
        _ => bytes.to_vec(),
    };
    for part in received.chunks_mut(usize::from(*chunk).pow(2) + 1) {
        let _ = server.receive(part, &mut |_| panic!("plaintext without a key"));
        if !server.is_handshaking() {
            let _ = server.queue(b"response");
        }
    }
    server.close();
});
