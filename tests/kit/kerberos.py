"""MIT's KDC on loopback, and GSSAPI for a raw connection."""

import ctypes
import os
import shutil
import socket
from pathlib import Path

from . import machine, packages
from .connection import Connection
from .messages import Message, call
from .server import Server

REALM = "BANK.TEST"
PACKAGES = "krb5-kdc krb5-admin-server krb5-user libsasl2-modules-gssapi-mit"
KDC = Path("/usr/sbin/krb5kdc")
NO_LAYER = b"\1\0\0\0"


class Kdc(Server):
    """This process and its later children use its realm, and no DNS."""

    NAME = "the KDC"

    def __init__(self, directory: Path) -> None:
        if not shutil.which(KDC):
            packages.apt_install(*PACKAGES.split())
        self.directory, self.settings = directory, directory / "krb5.conf"
        port = machine.free_ports()
        self.settings.write_text("\n".join([
            "[libdefaults]", f"default_realm = {REALM}", "udp_preference_limit = 1",
            *(f"{it} = false" for it in ("dns_lookup_kdc", "dns_canonicalize_hostname", "rdns")),
            "[realms]", f"{REALM} = {{", f"database_name = {directory}/database",
            *(f"{it} = 127.0.0.1:{port}" for it in ("kdc", "kdc_listen", "kdc_tcp_listen")),
            f"key_stash_file = {directory}/stash", "}", "[logging]", "kdc = STDERR", ""]))
        os.environ.update(KRB5_CONFIG=str(self.settings), KRB5_KDC_PROFILE=str(self.settings),
                          KRB5CCNAME=f"{directory}/tickets", KRB5RCACHEDIR=str(directory))
        packages.run([KDC.with_name("kdb5_util"), "create", "-s", "-P", "test"])
        keytab = self.keytab("nodes", *(f"kafka/127.0.0.{it}" for it in (1, 2, 3)))
        self.sets = [f"kerberos_keytab={keytab}"]
        super().__init__([KDC, "-n"], ready=lambda it: it.attempt(
            lambda: socket.create_connection(("127.0.0.1", port)).close(), "listen"))

    def keytab(self, name: str, *principals: str) -> Path:
        """Gives the principals new keys, and adds those to the file."""
        file = self.directory / f"{name}.keytab"
        for it in principals:
            for query in (f"addprinc -randkey {it}", f"ktadd -k {file} {it}"):
                packages.run([KDC.with_name("kadmin.local"), "-q", query])
        return file

    def kinit(self, principal: str) -> Path:
        keytab = self.keytab("users", principal)
        packages.run(["kinit", "-k", "-t", keytab, principal])
        return keytab


class Buffer(ctypes.Structure):
    _fields_ = (("length", ctypes.c_size_t), ("value", ctypes.c_void_p))


class Ticket:
    """A context as Java makes it, without mutual authentication, from the cache of `kinit`."""

    def __init__(self, service: str = "kafka/127.0.0.1") -> None:
        self.library, self.context = ctypes.CDLL("libgssapi_krb5.so.2"), ctypes.c_void_p()
        name, integrity = ctypes.c_void_p(), 32
        self._call("import_name", service.encode(), None, ctypes.byref(name))
        self.token = self._call("init_sec_context", None, ctypes.byref(self.context), name, None,
                                integrity, 0, None, None, None, ..., None, None)

    def _call(self, function: str, *arguments: object) -> bytes:
        """Bytes become buffers, and the ellipsis the one that is returned."""
        output, minor = Buffer(), ctypes.c_uint32()

        def converted(it: object) -> object:
            if isinstance(it, bytes):
                pointer = ctypes.cast(ctypes.c_char_p(it), ctypes.c_void_p)
                return ctypes.byref(Buffer(len(it), pointer))
            return ctypes.byref(output) if it is ... else it

        major = self.library[f"gss_{function}"](ctypes.byref(minor), *map(converted, arguments))
        assert not major, f"{function}: {major:#x}, {minor.value}"
        return ctypes.string_at(output.value, output.length)

    def messages(self, layers: bytes = NO_LAYER) -> list[bytes]:
        return [self.token, self._call("wrap", self.context, 0, 0, layers, None, ...)]


def log_in(connection: Connection, messages: list[bytes]) -> Message:
    response = call(connection, "SaslHandshake", 1, mechanism="GSSAPI")
    for message in messages:
        if not response["error_code"]:
            response = call(connection, "SaslAuthenticate", 2, auth_bytes=message)
    return response
