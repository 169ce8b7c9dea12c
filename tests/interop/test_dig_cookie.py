"""A question of dig with its default options."""

import shutil

from twisted.internet.defer import Deferred
from twisted.internet.utils import getProcessOutput

from tests.api.dns.listening import ListeningTestCase


class CookieTests(ListeningTestCase):
    async def test_dig(self) -> None:
        """dig, which sends an EDNS cookie by default, gets a service's SRV record and its node's address."""
        dig = shutil.which("dig")
        if dig is None:
            self.skipTest("dig is not installed (Debian: bind9-dnsutils)")
        output: Deferred[bytes] = getProcessOutput(
            dig, ["@127.0.0.1", "-p", str(self.port), "+noall", "+answer", "+additional", "web.service.consul", "SRV"]
        )
        text = (await output).decode()
        self.assertRegex(text, r"web\.service\.consul\.\s+0\s+IN\s+SRV\s+1 1 8080 n1\.node\.dc1\.consul\.")
        self.assertRegex(text, r"n1\.node\.dc1\.consul\.\s+0\s+IN\s+A\s+10\.0\.0\.1")
