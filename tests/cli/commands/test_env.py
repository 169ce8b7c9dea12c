"""C{txconsul env}."""

from pathlib import Path

from tests.cli.commands.env_case import EnvTestCase
from tests.cli.invoking import invoke
from txconsul.cli.commands import env


class EnvTests(EnvTestCase):
    def refusal(self, *flags):
        outcome = invoke("env", *flags)
        self.assertEqual((outcome.status, outcome.out), (1, b""))
        return outcome.err

    def test_defaultDirectories(self):
        """
        C{env} uses C{txconsul-data}, the directory of C{twist}, rather than the system's if both exist. The paths that
        it prints are absolute, and there is no token.
        """
        for name in ("system", "txconsul-data"):
            directory = self.write(name)
            expected = {"CONSUL_HTTP_ADDR": "http://127.0.0.1:8500", "CONSUL_GRPC_ADDR": "http://127.0.0.1:8502"}
            self.assertEqual(self.variables(), {**expected, "CONSUL_CACERT": f"{directory}/secure/ca.pem"})

    def test_quoting(self):
        """Any name of a directory reaches the shell unchanged."""
        self.assert_quoted()

    def test_onlyTLS(self):
        """
        Without plain ports, C{env} prints the HTTPS addresses. If HTTPS has its own certificate, the cluster's CA is
        given only for gRPC.
        """
        directory = self.write(http=[], grpc=[], grpc_tls=["[::1]:8503"], own_https_certificate=True)
        expected = {"CONSUL_HTTP_ADDR": "https://10.0.0.1:8501", "CONSUL_GRPC_ADDR": "https://[::1]:8503"}
        self.assertEqual(self.variables(), {**expected, "CONSUL_GRPC_CACERT": f"{directory}/secure/ca.pem"})

    def test_emptiesToken(self):
        """C{CONSUL_HTTP_TOKEN} is emptied only by C{-management}, and only if it is set."""
        self.write()
        inherited = {"CONSUL_HTTP_TOKEN": "narrow"}
        self.assertIn(b"export CONSUL_HTTP_TOKEN=''\n", invoke("env", "-management", environment=inherited).out)
        self.assertNotIn(b"CONSUL_HTTP_TOKEN", invoke("env", environment=inherited).out)
        self.assertNotIn("CONSUL_HTTP_TOKEN", self.variables("-management"))

    def test_waitsForFounder(self):
        """The command waits until the first server has made its directory, and has written its token."""
        has_token = iter([False, False, True])
        self.patch(env, "sleep", lambda _: self.write(token=next(has_token), founder=True))
        self.assertIn("CONSUL_HTTP_TOKEN_FILE", self.variables("-management"))

    def test_refusals(self):
        """Each failure names its cause, and prints nothing that a shell would run."""
        self.assertIn("no data of a secured agent", self.refusal())
        directory = self.write(token=False)
        self.pauses.clear()
        self.assertIn("only the cluster's first server", self.refusal("-management"))
        self.assertEqual(self.pauses, [])
        self.assertIn("Unknown shell", self.refusal("-shell=csh"))
        self.write(token=False, founder=True)
        self.assertIn("still starts", self.refusal("-management"))
        self.write(http=[], https=[])
        self.assertIn("no HTTP or HTTPS port", self.refusal())
        (directory / "secure/env.json").write_text("{")
        self.assertIn("damaged", self.refusal())
        (directory / "secure/env.json").unlink()
        self.assertIn("has not finished its start", self.refusal())

    def test_noPermission(self):
        """
        C{env -management} fails if the user may not read the token's file, and says to run it as the agent's user.
        """

        def open_public(path, mode):
            if path.endswith(".token"):
                raise PermissionError(13, "Permission denied")
            return Path(path).open(mode)

        self.write()
        vars(env)["open"] = open_public  # permissions of files would not stop root
        self.addCleanup(vars(env).pop, "open")
        self.assertIn("permission denied. Run this command as the agent's user.", self.refusal("-management"))
