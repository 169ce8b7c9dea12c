"""Each reader of PEM files gets each form in which people save them."""

import codecs
import contextlib
import ssl
from pathlib import Path
from textwrap import indent

from twisted.trial.unittest import SynchronousTestCase

from tests.net.tls.issued import authority, certificate_pem, key_pem
from txconsul.cli.commands.mesh.envoy_addresses import _read_authority
from txconsul.cli.commands.tls.certificates import read_authority
from txconsul.language.pem import certificate_blocks
from txconsul.net.http_client.agent_settings import ClientSettings
from txconsul.net.http_client.socket_tls import tls_context
from txconsul.net.tls.certificates import identity

ROOT, OTHER = authority("Root"), authority("Other")
INTERMEDIATE = authority("Intermediate", ROOT, ca=True)
LEAF = authority("leaf", INTERMEDIATE)

#: Each makes a file of several blocks.
FORMS = {
    "plain": lambda blocks: "".join(blocks).encode(),
    "comments": lambda blocks: "".join(f"# Stelle für Tests\nBag Attributes\n{block}" for block in blocks).encode(),
    "Latin-1": lambda blocks: "".join(f"für Tests\n{block}" for block in blocks).encode("latin-1"),
    "mark": lambda blocks: "".join(blocks).encode("utf-8-sig"),
    "a mark before each": lambda blocks: b"".join(block.encode("utf-8-sig") for block in blocks),
    "CR LF": lambda blocks: "".join(blocks).replace("\n", "\r\n").encode(),
    "CR": lambda blocks: "".join(blocks).replace("\n", "\r").encode(),
    "UTF-16": lambda blocks: "".join(blocks).replace("\n", "\r\n").encode("utf-16"),
    "UTF-16, big endian": lambda blocks: codecs.BOM_UTF16_BE + "".join(blocks).encode("utf-16-be"),
    "no last line end": lambda blocks: "".join(block.strip() for block in blocks).encode(),
    "indented": lambda blocks: indent("".join(blocks), "    ").encode(),
    "empty lines and spaces": lambda blocks: "".join(blocks).replace("\n", " \n\n").encode(),
}


class ReaderTests(SynchronousTestCase):
    def saved(self):
        """For each form, yield its name and the paths of a chain, its key, and two authorities."""
        folder = Path(self.mktemp())
        folder.mkdir()
        contents = {
            "chain": [certificate_pem(LEAF[0]), certificate_pem(INTERMEDIATE[0])],
            "key": [key_pem(LEAF[1])],
            "ca": [certificate_pem(OTHER[0]), certificate_pem(ROOT[0])],
        }
        for form, save in FORMS.items():
            for name, blocks in contents.items():
                (folder / name).write_bytes(save([block.decode() for block in blocks]))
            yield form, *(str(folder / name) for name in contents)

    def test_agent(self):
        """C{identity} reads the whole chain and all trusted authorities from PEM files in each saved form."""
        for form, chain, key, ca in self.saved():
            read = identity(chain, key, ca, "")
            found = [certificate.to_cryptography() for certificate in read.chain + read.trusted]
            self.assertEqual(found, [LEAF[0], INTERMEDIATE[0], OTHER[0], ROOT[0]], form)

    def test_commandsAndClient(self):
        """The commands and the client trust all authorities of a PEM file, and present the whole chain."""
        plain = Path(self.mktemp())
        plain.write_bytes(certificate_pem(LEAF[0]) + certificate_pem(INTERMEDIATE[0]) + key_pem(LEAF[1]))
        for form, chain, key, ca in self.saved():
            client = tls_context(ClientSettings()._replace(ca_file=ca, client_cert=chain, client_key=key))
            server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            server.load_cert_chain(plain)
            server.load_verify_locations(cadata=certificate_pem(ROOT[0]).decode())
            server.verify_mode = ssl.CERT_REQUIRED
            there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
            ends = client.wrap_bio(back, there, server_hostname="leaf"), server.wrap_bio(there, back, server_side=True)
            for end in ends * 2:
                with contextlib.suppress(ssl.SSLWantReadError):
                    end.do_handshake()
            self.assertEqual([end.getpeercert()["subjectAltName"] for end in ends], [(("DNS", "leaf"),)] * 2, form)

    def test_connectEnvoy(self):
        """C{connect envoy} turns a CA file in each saved form into plain PEM with both authorities."""
        for form, _, _, ca in self.saved():
            expected = certificate_pem(OTHER[0]) + certificate_pem(ROOT[0])
            self.assertEqual(_read_authority("-ca", ca, "").encode(), expected, form)

    def test_certCreate(self):
        """C{read_authority} reads the first certificate of the chain, with its key, from files in each saved form."""
        for form, chain, key, _ in self.saved():
            self.assertEqual(read_authority(chain, key)._certificate, LEAF[0], form)

    def test_commentedOut(self):
        """An authority that is commented out is not trusted."""
        other, root = certificate_pem(OTHER[0]), certificate_pem(ROOT[0])
        for comment in b"#" + other, indent(other.decode(), "# ").encode():
            self.assertEqual(certificate_blocks(comment + root), [root])
