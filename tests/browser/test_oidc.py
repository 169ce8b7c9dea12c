"""Logins with OIDC at a real provider, npm's C{oidc-provider}. The commands are those of C{docs/oidc.md}."""

import json
import re
import shlex
import shutil
from unittest import SkipTest

import jwt

from tests import long_search
from tests.browser.browser import MANAGER, WindowTestCase
from tests.net.tls.issued import CA, SERVER, certificate_pem, key_pem
from tests.providers.mock_openid import rsa_key
from tests.real.cluster import HTTP_PORT, PATIENT, Cluster
from tests.real.pages import blocks
from tests.real.process import COMMAND, ROOT, fetch, until

MODULES = ROOT / ".ci" / "npm" / "node_modules"
PAGE = (ROOT / "docs" / "oidc.md").read_text()
ACL = {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": MANAGER, "agent": MANAGER}}


def commands(block):
    """The arguments of each command in a block of the page."""
    lines = "\n".join(blocks(PAGE)[block]).replace("\\\n", "").splitlines()
    return [shlex.split(line)[2:] for line in lines]


class OIDCTests(WindowTestCase):
    """@ivar agent: a client agent, which gets all requests."""

    def setUp(self):
        if not (shutil.which("node") and (MODULES / "oidc-provider").exists()):
            raise SkipTest("needs node, and oidc-provider of script/npm-packages")
        super().setUp()
        self.accept_certificate()
        self.browser.execute_cdp_cmd("Network.clearBrowserCookies", {})

    def accept_certificate(self):
        self.browser.execute_cdp_cmd("Security.setIgnoreCertificateErrors", {"ignore": True})

    def start(self, servers, client=(), **config):
        """Start the agents and the provider, and create the auth method. @param client: its registration."""
        settings = {"acl": ACL, "ui_config": {"enabled": True}, "log_level": "debug", "ports": {"dns": -1}}
        self.cluster = Cluster(self.directory, servers, 1, **PATIENT, **settings)
        self.addCleanup(self.cluster.stop)
        self.cluster.start()
        self.agent = self.cluster.agents[-1]
        self.site = f"http://{self.agent.host}:{HTTP_PORT}"
        self.callback_address = "{}:{}".format(*self.own_address())
        uris = [f"{self.site}/ui/oidc/callback", f"http://{self.callback_address}/oidc/callback"]
        example = json.loads(re.search("```json(.*?)```", PAGE, re.DOTALL)[1])
        registration = {"client_id": "txconsul", "client_secret": "CLIENT-SECRET", "redirect_uris": uris}
        arguments = {"modules": str(MODULES), "clients": [{**registration, **dict(client)}]}
        arguments |= {"cert": certificate_pem(SERVER[0]).decode(), "key": key_pem(SERVER[1]).decode()}
        provider = self.run_program("node", str(ROOT / "tests/browser/oidc_provider.mjs"), json.dumps(arguments))
        example |= {"OIDCDiscoveryURL": provider.wait_for("^Serving").split()[1], "AllowedRedirectURIs": uris}
        example |= {"OIDCDiscoveryCACert": certificate_pem(CA[0]).decode(), "OIDCScopes": ["groups"], **config}
        (self.directory / "sso.json").write_text(json.dumps(example))
        self.comes(lambda: self.status_of(MANAGER), 200)
        for words in commands(0):
            self.finished(self.command(*words, f"-token={MANAGER}"))

    def command(self, *words):
        return self.run_program(*COMMAND, *words, env={"CONSUL_HTTP_ADDR": self.site, "BROWSER": "true"})

    def finished(self, process, status=0):
        self.assertEqual(process.wait(), status, process.output)
        return process.output

    def begin_command(self):
        """Start the command C{login}. Return its process, and the URL that it shows."""
        process = self.command(*commands(1)[0], f"-oidc-callback-listen-addr={self.callback_address}")
        return process, process.wait_for("^ +https://").strip()

    def status_of(self, secret):
        return fetch(self.agent.host, HTTP_PORT, "GET", "/v1/acl/tokens", headers={"X-Consul-Token": secret}).status

    def begin(self):
        self.click("Log in")
        self.click("Continue with Example ID")
        self.named("Sign in")

    def sign_in(self, user):
        self.fill("User", user)
        self.click("Sign in")

    def history(self):
        entries = self.browser.execute_cdp_cmd("Page.getNavigationHistory", {})["entries"]
        return " ".join([entry["url"] for entry in entries])

    @long_search
    def test_changeOfLeader(self):
        """The UI and the command begin at one leader, and finish at the next. Both log out, also at the provider."""
        self.start(3, {"token_endpoint_auth_method": "client_secret_post", "userinfo_signed_response_alg": "RS256"})
        login, url = self.begin_command()
        self.open("dc1/acls/tokens")
        self.begin()
        self.cluster.wait_for_leader().kill()
        until(lambda: self.cluster.leader() and self.status_of(MANAGER) == 200, lambda: "no new leader")
        self.sign_in("ada")
        self.sees("Logged in as", "token created via OIDC login", "Initial Management Token")
        self.assertEqual(self.browser.current_url, f"{self.site}/ui/dc1/acls/tokens")
        in_browser = self.browser.execute_script("return JSON.parse(localStorage['consul:token']).SecretID")

        host, port = self.callback_address.split(":")
        self.assertEqual(fetch(host, int(port), "GET", "/oidc/callback?code=c&state=foreign").status, 400)
        self.browser.get(url)  # the provider still has the session
        self.sees("You are logged in")
        self.finished(login)
        in_file = (self.directory / "token").read_text()
        self.assertEqual([self.status_of(in_browser), self.status_of(in_file)], [200, 200])
        self.assertEqual({path.stat().st_mode & 0o777 for path in self.directory.glob("token*")}, {0o600})
        self.assertNotIn("code=", self.history())
        log = "\n".join(self.agent.lines)
        self.assertIn("/ui/oidc/callback?<hidden>", log)
        self.assertNotIn("code=", log)

        output = self.finished(self.command(*commands(1)[1], "-open-browser"))
        self.assertRegex(output, r"https://localhost:\d+/session/end\?id_token_hint=eyJ\S+\nOpened")
        self.assertEqual([path.name for path in self.directory.glob("token*")], ["token"])
        self.open("")
        window, before = self.browser.current_window_handle, {*self.browser.window_handles}
        self.click("Log out")
        self.browser.switch_to.window(self.until(lambda _: {*self.browser.window_handles} - before).pop())
        self.accept_certificate()
        self.browser.refresh()
        self.click("Sign out")
        self.sees("You are signed out")
        self.browser.close()
        self.browser.switch_to.window(window)
        self.comes(lambda: [self.status_of(in_browser), self.status_of(in_file)], [403, 403])
        self.begin()  # the provider asks again

    def test_refusals(self):
        """
        A cancelled login, one that was not begun in this window, and one that no binding rule matches each fail with
        their reason. The client authenticates to the provider with a signed assertion.
        """
        public = json.loads(jwt.algorithms.RSAAlgorithm.to_jwk(rsa_key().public_key()))
        client = {"token_endpoint_auth_method": "private_key_jwt", "jwks": {"keys": [public]}}
        assertion = {"PrivateKey": {"PemKey": key_pem(rsa_key()).decode()}}
        self.start(1, client, OIDCClientSecret="", OIDCClientAssertion=assertion)
        login, url = self.begin_command()
        self.browser.get(url)
        self.click("Cancel")
        self.sees("access_denied")
        self.assertIn("access_denied", self.finished(login, 1))

        self.open("")
        self.begin()
        body = json.dumps({"AuthMethod": "sso", "RedirectURI": f"{self.site}/ui/oidc/callback"})
        self.browser.get(self.agent.ask("POST", "/v1/acl/oidc/auth-url", body).json()["AuthURL"])
        self.sign_in("ada")
        self.sees("The login has failed. It was not begun in this window.")
        self.assertNotIn("code=", self.history())
        self.assertEqual("\n".join(self.agent.lines).count("/v1/acl/oidc/callback"), 0)

        self.browser.execute_cdp_cmd("Network.clearBrowserCookies", {})
        self.click("Continue with Example ID")
        self.sign_in("bob")
        self.sees("The login has failed. No binding rule")
