"""Keys and tokens as real issuers make them, and the way to the issuer."""

import base64
import contextlib
import json
import re
import select
import socket
import ssl
import threading
import time
from argparse import Namespace
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from kit import logins
from kit.connection import Connection
from kit.highwater import refused_start
from kit.messages import errors
from kit.secure import SecureNode
from kit.token_issuer import TokenIssuer, encoded, openssl
from kit.waiting import until
from suite import needs

from .test_authorization import http
from .setup import SETTINGS, new_site, outcome, serving

pytestmark = [pytest.mark.middle, pytest.mark.needs(needs.OPENSSL)]

CURVES = {"ES256": ("P-256", 32), "ES384": ("P-384", 48), "ES512": ("P-521", 66)}
RSA = ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512")
PSS = ("-sigopt", "rsa_padding_mode:pss", "-sigopt", "rsa_pss_saltlen:digest")


def new_key(file: Path) -> dict[str, object]:
    """The file's name is the algorithm, or RSA, and also the key's id."""
    def generate(*words: str) -> bytes:
        openssl("genpkey", "-out", file, "-algorithm", *words)
        return openssl("pkey", "-in", file, "-pubout", "-outform", "DER")

    if file.name == "RSA":
        # With a zero for the sign, in the standard alphabet, and padded.
        modulus = base64.b64encode(generate("RSA", "-pkeyopt", "rsa_keygen_bits:2048")[-262:-5])
        key = {"kty": "RSA", "n": modulus.decode(), "e": "AQAB"}
    elif file.name == "EdDSA":
        key = {"kty": "OKP", "crv": "Ed25519", "x": encoded(generate("ED25519")[-32:])}
    else:
        curve, size = CURVES[file.name]
        point = generate("EC", "-pkeyopt", f"ec_paramgen_curve:{curve}")[-2 * size:]
        x, y = (encoded(it.lstrip(b"\0")) for it in (point[:size], point[size:]))
        key = {"kty": "EC", "crv": curve, "x": x, "y": y}
    return {**key, "kid": file.name, "x5c": "no list", "key_ops": ["verify"], "own": {"a": 1}}


def token(key: Path, algorithm: str, audience: object = "a", **header: object) -> str:
    claims = {"iss": "issuer", "aud": audience, "sub": "app", "exp": time.time() + 3600}
    header = {"alg": algorithm, "kid": key.name, "ver": 2} | header
    signed = key.with_name("signed")
    signed.write_text(".".join(encoded(json.dumps(it).encode()) for it in (header, claims)))
    if algorithm == "EdDSA":
        signature = openssl("pkeyutl", "-sign", "-rawin", "-inkey", key, "-in", signed)
    else:
        padding = PSS if algorithm.startswith("P") else ()
        signature = openssl("dgst", f"-sha{algorithm[2:]}", "-sign", key, *padding, signed)
    if algorithm in CURVES:
        parsed = openssl("asn1parse", "-inform", "DER", stdin=signature)
        numbers = re.findall(rb"INTEGER +:(\w+)", parsed)
        signature = b"".join(int(it, 16).to_bytes(CURVES[algorithm][1], "big") for it in numbers)
    return f"{signed.read_text()}.{encoded(signature)}"


def test_every_algorithm_that_fits_the_key_is_accepted(args: Namespace, path: Path) -> None:
    site, rsa = new_site(args, path), path / "RSA"
    keys = [new_key(path / it) for it in ("RSA", "EdDSA", *CURVES)]
    keys += [keys[0] | {"kid": f"fixed-{it}", "alg": "RS256"} for it in range(100)]
    keys += [keys[0] | {"kid": "enc", "use": "enc"}, {"kty": "oct", "k": "AA"}, {}]
    (path / "keys").write_text(json.dumps({"keys": keys}))
    with serving(site, f"oauth_keys={path}/keys", "oauth_issuer=issuer", "oauth_audience=a, b:/c,"):
        for algorithm in (*RSA, "EdDSA", *CURVES):
            key = rsa if algorithm in RSA else path / algorithm
            good, other = token(key, algorithm), token(key, algorithm, ["x", "b:/c"], kid=None)
            assert outcome(site, good) == outcome(site, other) == "accepted", algorithm
            mixed = f"{good.rpartition('.')[0]}.{other.rpartition('.')[2]}"
            assert "signature is invalid" in outcome(site, mixed), algorithm
        for expected, bearer in (
            ("accepted", token(rsa, "RS256", kid="fixed-99")),
            ("does not fit", token(rsa, "PS256", kid="fixed-99")),
            ("does not fit", token(rsa, "RS256", kid="ES256")),
            ("oauth_keys", token(rsa, "RS256", kid="enc")),
            ("crit", token(rsa, "RS256", crit=["ver"])),
            ("audience", token(rsa, "RS256", "")), ("audience", token(rsa, "RS256", "b")),
        ):
            assert expected in outcome(site, bearer), expected


def test_a_node_without_keys_calls_no_token_wrong(args: Namespace, path: Path) -> None:
    site = new_site(args, path)
    with TokenIssuer(path) as issuer:
        keys, issuer.published = issuer.published, []
        with serving(site, *issuer.sets) as node:
            bearer = f"Bearer {issuer.token()}"
            status, text = http(site, f"{node.operations}/metrics", Authorization=bearer)
            assert status == 503 and "oauth_keys" in text, text
            assert outcome(site, issuer.token()) == "closed"
            issuer.published = keys
            until(lambda: outcome(site, issuer.token()) == "accepted", "it has keys", interval_s=1)


@contextlib.contextmanager
def proxy_to(port: int, requests: list[str]) -> Iterator[str]:
    """Notes each CONNECT, and leads it to this port on loopback, whatever it asks for."""
    class Tunnel(BaseHTTPRequestHandler):
        def do_CONNECT(self) -> None:
            requests.append(f"{self.path} {self.headers['Proxy-Authorization']}")
            self.send_response_only(200)
            self.end_headers()
            with socket.create_connection(("127.0.0.1", port)) as far, contextlib.suppress(OSError):
                ends = {far: self.connection, self.connection: far}
                while data := (end := select.select(ends, [], [])[0][0]).recv(65_536):
                    ends[end].sendall(data)

    with ThreadingHTTPServer(("127.0.0.1", 0), Tunnel) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


def test_keys_come_through_a_proxy(args: Namespace, path: Path) -> None:
    site, tls, requests = new_site(args, path), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), list[str]()
    tls.load_cert_chain(site.directory / "node-1" / "server.pem")
    with TokenIssuer(path, tls) as issuer, proxy_to(issuer.server_port, requests) as proxy:
        target, named = f"127.0.0.1:{issuer.server_port}", f"oauth_proxy=http://{proxy}"
        unset = dict.fromkeys(("ALL_PROXY", "all_proxy", "NO_PROXY", "no_proxy"), "")
        variables = unset | {"HTTPS_PROXY": f"http://a:b@{proxy}"}
        common = [*SETTINGS, *issuer.sets, f"oauth_ca_file={site.authority}"]
        for sets, logins_seen, failure in (
            ([], [], ""), (["oauth_proxy=environment"], ["Basic YTpi"], ""),
            ([named, f"oauth_keys={issuer.url}?{issuer.url}"], [None], ""),
            ([named, f"oauth_keys={issuer.url}?http://{target}/"], [None], "https only"),
            ([named, f"oauth_ca_file={site.directory}/node-1/peer-ca.pem"], [None], "Issuer"),
        ):
            requests.clear()
            with SecureNode(site, common + sets, environment=variables) as node:
                result, log = outcome(site, issuer.token()), node.output.tail(1000)
                assert result == ("closed" if failure else "accepted") and failure in log, log
                assert set(requests) == {f"{target} {it}" for it in logins_seen}, requests


def test_a_token_without_audience_is_accepted_on_request(args: Namespace, path: Path) -> None:
    site = new_site(args, path)
    with TokenIssuer(path) as strict, TokenIssuer(site.directory) as lenient:
        table = [f"issuer.b.{it}" for it in (*lenient.sets, "oauth_audience=")]
        key = "issuer.b.oauth_audience_required"
        refused_start(args.binary, path / "2", "true or false", sets=[*table, f"{key}=never"])
        with serving(site, *strict.sets, *table, f"{key}=false"):
            assert outcome(site, lenient.token(aud=None)) == "accepted"
            assert "not among oauth_audience" in outcome(site, lenient.token(aud="other"))
            assert "oauth_audience_required" in outcome(site, strict.token(aud=None))


def test_tokens_without_tls_have_to_be_named(args: Namespace, path: Path) -> None:
    site, unsupported = new_site(args, path), 33
    with TokenIssuer(path) as issuer:
        def log_in() -> set[int]:
            return errors(logins.bearer(Connection("127.0.0.1", site.port + 2), issuer.token()))

        with serving(site, *issuer.sets, *site.listener("SASL_PLAINTEXT")):
            assert log_in() == {unsupported}
        named = site.listener("SASL_PLAINTEXT", "sasl_mechanisms=OAUTHBEARER")
        with serving(site, *issuer.sets, *named) as node:
            assert not log_in()
            node.line(lambda it: "OAUTHBEARER without TLS" in it, 5, "warn")
