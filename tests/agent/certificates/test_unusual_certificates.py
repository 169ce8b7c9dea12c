"""Certificates that Consul accepts: agents accept them too, or name the cause."""

import json
from itertools import product
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding
from OpenSSL import SSL
from twisted.internet.task import Clock

from simulation.agents_tls import openssl_time
from tests import slow
from tests.agent.certificates.issued import CA, CLIENT, MESH, PRETENDER, SERVER, VERIFIED, Files, shake, shown
from tests.agent.certificates.reissued import BELOW, MIDDLE, reissue
from tests.agent.configuring import ConfigurationTestCase
from tests.net.tls.issued import authority, certificate_pem
from txconsul.agent.certificates.internal_tls import InternalTLS
from txconsul.agent.certificates.refusals import refused_certificates
from txconsul.assembly.startup_validation import validate_configuration
from txconsul.cli.commands.migrate.configuration_files import check_files
from txconsul.configuration import AgentConfiguration
from txconsul.net.tls import authorities
from txconsul.net.tls.errors import untrusted_reason


def usage(signs: bool = False, encrypts: bool = False, agrees: bool = False) -> x509.KeyUsage:
    return x509.KeyUsage(signs, False, encrypts, True, agrees, False, False, False, False)


def netscape_type(bits: int) -> x509.UnrecognizedExtension:
    return x509.UnrecognizedExtension(x509.ObjectIdentifier("2.16.840.1.113730.1.1"), bytes([3, 2, 0, bits]))


def naming(issuer: Any) -> x509.AuthorityKeyIdentifier:
    return x509.AuthorityKeyIdentifier(None, [x509.DirectoryName(issuer[0].issuer)], issuer[0].serial_number)


def connects(caller: InternalTLS, called: InternalTLS) -> bool:
    try:
        return not any(map(untrusted_reason, shake(caller, called)))
    except SSL.Error:
        return False


class _Agents(ConfigurationTestCase, Files):
    def text(self, chain: list[Any], trusted: list[Any]) -> str:
        """Return the settings of an agent that verifies everything."""
        files = self.files(chain[0])
        for name, content in ("cert_file", chain), ("ca_file", trusted):
            Path(files[name]).write_bytes(b"".join(certificate_pem(one[0]) for one in content))
        return json.dumps({"tls": {"internal_rpc": {**files, **VERIFIED}}})

    def settings(self, chain: list[Any], trusted: list[Any], *flags: str) -> AgentConfiguration:
        return self.load(*flags, hcl=self.text(chain, trusted))

    def tls(self, chain: list[Any], trusted: list[Any]) -> InternalTLS:
        return InternalTLS(self.settings(chain, trusted, "-server"))


class ExpiredIntermediateTests(_Agents):
    """C{ca_file} has an expired copy of an intermediate certificate."""

    def setUp(self) -> None:
        self.expired = reissue(MIDDLE, CA, ends_in=-60)

    def check_accepted(self, tls: InternalTLS) -> None:
        """The agent accepts its own chain in both directions, for Raft, and for transports."""
        self.assertEqual(tls.server_problem(shake(tls, tls)[1]), "")
        mutual: Any = tls.mutual("servers")
        mutual.verify_peer([one[0].public_bytes(Encoding.DER) for one in (BELOW, MIDDLE)])
        options = SimpleNamespace(getContext=mutual.serverConnectionForTLS(None).get_context)
        shake(tls, SimpleNamespace(incoming=options))  # type: ignore[arg-type]

    def test_renewed(self) -> None:
        """The expired copy of an intermediate certificate does not hide the renewed one that a peer sends."""
        self.check_accepted(self.tls([BELOW, MIDDLE], [self.expired, CA]))

    def test_expiresLater(self) -> None:
        """If a trusted intermediate expires while the agent runs, a peer's renewed one is accepted without a reload."""
        clock = SimpleNamespace(time=lambda: openssl_time() - 120)
        self.patch(authorities, "time", clock)
        tls = self.tls([BELOW, MIDDLE], [self.expired, CA])
        mutual: Any = tls.mutual("servers")
        mutual.serverConnectionForTLS(None)
        self.assertFalse(connects(tls, tls))
        clock.time = openssl_time
        self.check_accepted(tls)

    def test_noValidChain(self) -> None:
        """
        With an expired intermediate certificate in C{ca_file}, a peer is refused if it sends no valid intermediate, or
        if the root is not trusted.
        """
        for chain, trusted in ([BELOW], [CA]), ([BELOW, self.expired], [CA]), ([BELOW, MIDDLE], []):
            trusting = self.tls([SERVER], [self.expired, *trusted])
            self.assertFalse(connects(trusting, self.tls(chain, [CA])))


class RefusalTests(_Agents):
    """The agent names the certificates that OpenSSL refuses."""

    @slow
    def test_sameVerdict(self) -> None:
        """
        C{refused_certificates} reports exactly those certificates with which a real handshake fails: for a client agent
        in outgoing connections, and for a server in either direction.
        """
        changes = [
            *(usage(), usage(signs=True), usage(encrypts=True), usage(agrees=True), usage(encrypts=True, agrees=True)),
            *map(netscape_type, (0x80, 0x40, 0xC0, 0x20)),
            *(naming(CA), naming(reissue(CA, CA))),
        ]
        good = self.tls([SERVER], [CA])
        for change, key in product(changes, (None, rsa.generate_private_key(65537, 2048))):
            who = reissue(SERVER, CA, change, key=key)
            client, server = (self.settings([who], [CA], *flags) for flags in ([], ["-server"]))
            tls = InternalTLS(server)
            calls, serves = connects(tls, good), connects(good, tls)
            named = [bool([*refused_certificates(one)]) for one in (client, server)]
            self.assertEqual(named, [not calls, not (calls and serves)], (change, key))

    def test_renewedRoot(self) -> None:
        """
        An intermediate certificate that names the serial number of a replaced root is reported, unless the intermediate
        is itself trusted.
        """
        chain, renewed = [BELOW, reissue(MIDDLE, CA, naming(CA)), CA], reissue(CA, CA)
        ((_, cause),) = refused_certificates(self.settings(chain, [renewed]))
        self.assertIn("serial number", cause)
        self.assertEqual([*refused_certificates(self.settings(chain, [renewed, chain[1]]))], [])

    def test_start(self) -> None:
        """
        A certificate whose key usage lacks C{digitalSignature} passes validation with a warning that names the file and
        the cause.
        """
        settings = self.settings([reissue(CLIENT, CA, usage(encrypts=True))], [CA], f"-data-dir={self.mktemp()}")
        (warning,) = validate_configuration(settings, Clock()).warnings
        self.assertRegex(warning, f"{settings.tls.internal_rpc.cert_file}.*key usage lacks digitalSignature")

    def test_migrateCheck(self) -> None:
        """
        C{migrate check} names the file and the cause for a certificate whose C{nsCertType} does not allow clients.
        """
        text = self.text([reissue(CLIENT, CA, netscape_type(0x40))], [CA])
        address = self.write("address.hcl", 'bind_addr = "127.0.0.1"')
        _, (problem,) = check_files([self.write("tls.json", text), address])
        self.assertEqual(problem.name, json.loads(text)["tls"]["internal_rpc"]["cert_file"])
        self.assertIn("nsCertType lacks client", problem.cause)


@slow
class RemovedAuthorityTests(ConfigurationTestCase, Files):
    """The servers have sent a client agent two CAs for their certificates."""

    def start(self, files: dict[str, str]) -> None:
        self.tls = InternalTLS(self.settings(files))
        self.receive()

    def settings(self, files: dict[str, str], automatic: bool = True) -> AgentConfiguration:
        return self.load(hcl=json.dumps({"tls": {"internal_rpc": files}, "auto_encrypt": {"tls": automatic}}))

    def receive(self) -> None:
        issued = shown(CLIENT, CA, MESH)
        self.tls.receive(issued, issued.trusted, verify_server_hostname=False)

    def reload(self, files: dict[str, str]) -> None:
        self.tls.prepare(self.settings(files))()

    def trusts(self) -> list[bool]:
        """Return whether it accepts a server of each CA."""
        return [connects(self.tls, InternalTLS(self.settings(self.files(who), False))) for who in (SERVER, PRETENDER)]

    def test_removed(self) -> None:
        """A CA that a reload removes is no longer trusted, also after a renewal and another reload."""
        for first in self.files(), {}:
            self.start(first)
            self.reload(self.files(trusted=MESH))
            self.assertEqual(self.trusts(), [False, True])
            self.receive()
            self.reload(self.files(trusted=MESH))
            self.assertEqual(self.trusts(), [False, True])

    def test_listeners(self) -> None:
        """
        When a reload removes a CA, C{on_ca_removed} is called once, and the agent's identity no longer has that CA by
        then.
        """
        self.start(self.files())
        seen: list[object] = []
        self.tls.on_ca_removed = lambda: seen.append(self.tls.issued_identity.parsed_authorities())
        for _ in range(2):
            self.reload(self.files(trusted=MESH))
        self.assertEqual(seen, [[MESH[0]]])

    def test_notRemoved(self) -> None:
        """A CA that only the servers have named stays trusted."""
        self.start(self.files())
        self.reload(self.files())
        self.assertEqual(self.trusts(), [True, True])

    def test_noFile(self) -> None:
        """After a reload without any configured CA, the client trusts the CAs that the servers sent, and no others."""
        self.start(self.files())
        self.reload({})
        self.assertEqual(self.trusts(), [True, True])
        stranger = self.settings(self.files(authority("server.dc1.consul", authority("Other"))), False)
        self.assertFalse(connects(self.tls, InternalTLS(stranger)))
