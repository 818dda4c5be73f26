"""A company's certificate authority, made of OpenSSL's commands."""

import contextlib
import ssl
from pathlib import Path

from kit import logins
from kit.secure import PASSWORD, Site
from kit.token_issuer import openssl

from .setup import is_served

CA, LEAF = "basicConstraints=CA:TRUE", "basicConstraints=CA:FALSE"
CURVE = ("ec", "-pkeyopt", "ec_paramgen_curve:P-256")


def issue(
    file: Path, by: Path | None, extensions: str = "", *more: str, key: tuple[str, ...] = CURVE,
) -> Path:
    """A key and a chain for CN=the file's name. Without extensions it has version 1."""
    subject, settings = ("-subj", f"/CN={file.name}"), file.with_suffix(".ext")
    request = openssl("req", "-newkey", *key, "-nodes", "-keyout", file, *subject)
    settings.write_text(extensions)
    words = ("-CA", by, *more) if by else ("-signkey", file, *more)
    flags = ("-extfile", settings) if extensions else ()
    signed = openssl("x509", "-req", *words, *flags, stdin=request)
    if not extensions and b"Version: 1" not in openssl("x509", "-text", stdin=signed):
        # OpenSSL 3.2 and later have to be asked.
        words = words if by else more
        signed = openssl("req", "-x509v1", "-config", settings, "-key", file, *subject, *words)
    file.write_bytes(file.read_bytes() + signed + (openssl("x509", "-in", by) if by else b""))
    return file


def is_admitted(site: Site, identity: Path, version: ssl.TLSVersion) -> bool:
    context = logins.tls_context(site.authority)
    context.set_ciphers("DEFAULT:@SECLEVEL=0")
    context.load_cert_chain(identity)
    context.maximum_version = version
    with contextlib.suppress(OSError):
        return is_served(logins.connect(f"127.0.0.1:{site.port + 2}", context))
    return False


def store(source: Path, *flags: str) -> Path:
    file = source.with_suffix(".p12")
    openssl("pkcs12", "-export", "-in", source, "-out", file, f"-passout=pass:{PASSWORD}", *flags)
    return file


def trust_file(*authorities: Path) -> Path:
    file = authorities[0].with_suffix(".trust")
    file.write_bytes(b"".join(openssl("x509", "-in", it) for it in authorities))
    return file


def revocation_list(
    by: Path, *revoked: Path, padding: int = 0, number: int = 0, base: int = 0,
) -> bytes:
    """`padding` is a number of further entries, with short serial numbers. A delta has a `base`."""
    index, settings = by.with_suffix(".index"), by.with_suffix(".cnf")
    entry = "R\t300101000000Z\t260101000000Z,superseded\t{0:06X}\tunknown\t/CN={0}\n"
    index.write_text("".join(entry.format(0x10000 + it) for it in range(padding)))
    lines = ["[own]", f"database={index}", "default_md=sha256", "default_crl_days=1"]
    if number:
        (counter := by.with_suffix(".number")).write_text(f"{number:02x}")
        lines.append(f"crlnumber={counter}")
    if base:
        lines += ["crl_extensions=delta", "[delta]", f"2.5.29.27=critical,ASN1:INTEGER:{base}"]
    settings.write_text("\n".join(lines))
    words = ("ca", "-config", settings, "-name=own", "-cert", by, "-keyfile", by)
    for it in revoked:
        openssl(*words, "-revoke", it, "-crl_reason=keyCompromise")
    return openssl(*words, "-gencrl")
