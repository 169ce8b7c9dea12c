"""An agent works with releases of Twisted and pyOpenSSL that lack the private names which it uses."""

import os
import ssl
import sys
from pathlib import Path
from urllib.request import HTTPSHandler, ProxyHandler, build_opener

from tests.net.tls.issued import CA, SERVER, certificate_pem, key_pem
from tests.real.process import DEADLINE_SECONDS, ROOT, ProcessTestCase

WARNING, NEWER = "lacks private names", "is newer than txconsul knows"
#: A new process: a fork would have the libraries already.
RUN = "from txconsul.__main__ import run; raise SystemExit(run())"


class PrivateNamesTests(ProcessTestCase):
    def serve(self, renamed, before=""):
        """Run an agent, read a long value by HTTPS, and stop it. Return its warnings about private names."""
        pem = self.directory / "server.pem"
        pem.write_bytes(certificate_pem(SERVER[0]) + key_pem(SERVER[1]))
        host, port = self.own_address()
        configuration = self.configuration(
            addresses={"http": f"unix://{self.socket_path}", "https": host},
            ports={"https": port},
            tls={"https": {"cert_file": str(pem), "key_file": str(pem)}},
        )
        path = os.pathsep.join([str(ROOT), str(Path(__file__).with_name("renamed_libraries"))])
        arguments = sys.executable, "-c", before + RUN, "agent", "-config-file", configuration
        process = self.run_program(*arguments, env={"PYTHONPATH": path, "RENAMED": renamed})
        self.wait_until_it_serves(process)
        process.wait_for("Listening for HTTPS")
        self.put("a", b"x" * 300_000)
        context = ssl.create_default_context(cadata=certificate_pem(CA[0]).decode())
        context.check_hostname = False
        opener = build_opener(ProxyHandler({}), HTTPSHandler(context=context))
        with opener.open(f"https://{host}:{port}/v1/kv/a?raw", timeout=DEADLINE_SECONDS) as response:
            self.assertEqual(response.read(), b"x" * 300_000)
        self.stopped(process)
        self.assertNotIn("Traceback", process.output)
        return [line.rpartition("missing=")[2] for line in process.lines if WARNING in line or NEWER in line]

    def test_present(self):
        """
        With the installed Twisted and pyOpenSSL, the agent logs no warning about missing private names or unknown
        releases. If this fails, agents have become slower.
        """
        self.assertEqual(self.serve("_unused"), [])

    def test_attributes(self):
        """
        If private attributes of the reactor and of TLS connections are missing, the agent still serves HTTPS, and its
        warnings list them.
        """
        reactor = "_poller _selectables _doReadOrWrite _justStopped threadCallQueue"
        connection = "_ssl _into_ssl _from_ssl _raise_ssl_error"
        found = self.serve(f"{reactor} {connection} _stopped _sddaemon")
        self.assertEqual(found[-1], connection.replace(" ", ","))
        self.assertEqual(found[:-1], [reactor.replace(" ", ",")] if sys.platform == "linux" else [])

    def test_newerReleases(self):
        """
        With releases of Twisted and pyOpenSSL that are newer than it knows, the agent still serves HTTPS, and warns
        about each library.
        """
        found = self.serve("_unused", "import twisted, OpenSSL; twisted.__version__ = OpenSSL.__version__ = '99.1.0'\n")
        self.assertEqual([line.partition(" 99.1.0")[0].split()[-1] for line in found], ["Twisted", "pyOpenSSL"])

    def test_modules(self):
        """
        If pyOpenSSL's C{ffi} cannot be imported, the agent still serves HTTPS, and its warning names it.
        """
        self.assertEqual(self.serve("_unused", "import OpenSSL._util as binding; del binding.ffi\n"), ["ffi"])
