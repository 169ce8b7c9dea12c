"""
No output shows the password of a URL that a setting or a field has.

Only a read of the stored definition returns it, since programs write back what they have read.
"""

import json
import re
from itertools import chain
from pathlib import Path

from twisted.logger import capturedLogs
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.api.http.route_samples import signing_variables
from tests.cli.invoking import invoke
from txconsul.agent.joining.discovery import redact_entry
from txconsul.agent.logs.formatting import text_message
from txconsul.agent.monitoring.debug_config import without_secrets
from txconsul.agent.snapshots.destinations import storages_of
from txconsul.assembly.startup_validation import load_and_validate
from txconsul.basics.credentials import without_password
from txconsul.configuration import agent_flags
from txconsul.configuration.schema import SETTINGS
from txconsul.errors import TxconsulError
from txconsul.testing import MemoryCluster

#: Nothing listens at this address. All but the first have common mistakes.
URLS = (
    "https://me:Zebra-Yak@127.0.0.1:1/a",
    "htps://me:Zebra-Yak@127.0.0.1:1/a",
    "https://me:Zebra/Yak@127.0.0.1:1/a",
    "https://me:Zebra [Yak]@127.0.0.1:1/a",
    "me:Zebra-Yak@127.0.0.1:1/a",
)
TOKEN = "7d1c5a0e-9a0f-4c1e-8f43-0c6d4f1f2b6a"
CHECK = {"name": "c", "http": "$URL", "interval": "1s"}
JWT_PROVIDER = {"Kind": "jwt-provider", "Name": "p", "JSONWebKeySet": {"Remote": {"URI": "$URL"}}}
VAULT = {"Address": "$URL", "Token": "t", "RootPKIPath": "root", "IntermediatePKIPath": "own"}
BUCKET = {"s3_bucket": "b", "s3_region": "r", "access_key_id": "a", "secret_access_key": "s"}
EXTERNAL_CHECKS = {"enabled": True, "allowed_cidrs": ["127.0.0.0/8"]}
LOGIN = "POST", "acl/login", {"AuthMethod": "m", "BearerToken": "$JWT"}

#: By the name of a setting, a configuration with a URL in it.
CONFIGURATIONS = {
    "checks": {"checks": [CHECK]},
    "services": {"services": [{"name": "web", "check": CHECK}]},
    "watches": {"watches": [{"type": "nodes", "handler_type": "http", "http_handler_config": {"path": "$URL"}}]},
    "connect.ca_config": {"connect": {"ca_provider": "vault", "ca_config": VAULT}},
    "config_entries.bootstrap": {"config_entries": {"bootstrap": [JWT_PROVIDER]}},
    "transports.wan": {"transports": {"wan": 'proxy url="$URL"'}},
    "ui_config.metrics_proxy.base_url": {
        "ui_config": {"enabled": True, "metrics_provider": "prometheus", "metrics_proxy": {"base_url": "$URL"}}
    },
    "ui_config.dashboard_url_templates": {
        "ui_config": {"enabled": True, "dashboard_url_templates": {"service": "$URL"}}
    },
    "snapshot_agent.aws_storage.s3_endpoint": {"snapshot_agent": {"aws_storage": {**BUCKET, "s3_endpoint": "$URL"}}},
    **{
        f"auto_config.authorization.static.{name}": {"auto_config": {"authorization": {"static": {name: "$URL"}}}}
        for name in ("jwks_url", "oidc_discovery_url")
    },
    **{f"telemetry.{name}": {"telemetry": {name: "$URL"}} for name in ("circonus_api_url", "circonus_submission_url")},
    "cloud.auth_url": {"cloud": {"auth_url": "$URL"}},
}


def _auth_method(kind, **config):
    return "PUT", "acl/auth-method", {"Name": "m", "Type": kind, "Config": config}


def _extension(name, arguments):
    entry = {"Kind": "service-defaults", "Name": "web", "Protocol": "http"}
    return "PUT", "config", {**entry, "EnvoyExtensions": [{"Name": f"builtin/{name}", "Arguments": arguments}]}


_OIDC = {"OIDCClientID": "i", "OIDCClientSecret": "s", "AllowedRedirectURIs": ["https://ui/"]}
#: By the name of a field, the requests that store a URL in it and use it.
REQUESTS = {
    "HTTP of a check": [("PUT", "agent/check/register", CHECK)],
    "HTTP of an external check": [
        (
            "PUT",
            "catalog/register",
            {
                "Node": "far",
                "Address": "10.9.9.9",
                "NodeMeta": {"external-node": "true"},
                "Check": {"Name": "c", "Definition": {"HTTP": "$URL", "Interval": "1s"}},
            },
        )
    ],
    "JWKSURL": [_auth_method("jwt", JWKSURL="$URL"), LOGIN],
    "OIDCDiscoveryURL of jwt": [_auth_method("jwt", OIDCDiscoveryURL="$URL"), LOGIN],
    "OIDCDiscoveryURL of oidc": [_auth_method("oidc", OIDCDiscoveryURL="$URL", **_OIDC)],
    "OIDCLogoutURL": [_auth_method("oidc", OIDCDiscoveryURL="https://127.0.0.1:1", OIDCLogoutURL="$URL", **_OIDC)],
    "Host of kubernetes": [_auth_method("kubernetes", Host="$URL", CACert="$CA", ServiceAccountJWT="$JWT"), LOGIN],
    "URI of a jwt-provider": [("PUT", "config", JWT_PROVIDER)],
    "URI of ext-authz": [_extension("ext-authz", {"Config": {"HttpService": {"Target": {"URI": "$URL"}}}})],
    "Address of Vault": [("PUT", "connect/ca/configuration", {"Provider": "vault", "Config": VAULT})],
}
READS = (
    *("/v1/agent/self", "/v1/agent/checks", "/v1/agent/services", "/v1/agent/metrics"),
    *("/v1/txconsul/diagnosis", "/v1/txconsul/timeline", "/v1/txconsul/health/changes", "/v1/txconsul/health/not-run"),
    *("/v1/txconsul/health/failing", "/ui/", "/v1/internal/ui/metrics-proxy/api/v1/query"),
)


def _filled(value, variables):
    text = json.dumps(value)
    for name, replacement in variables.items():
        text = text.replace(name, json.dumps(replacement)[1:-1])
    return json.loads(text)


def _merged(first, second):
    shared = {key: _merged(first[key], value) for key, value in second.items() if isinstance(first.get(key), dict)}
    return {**first, **second, **shared}


def _outputs(configuration, url, requests=()):
    """Start a server and send it requests. Yield their errors, what the server then shows, and its log."""
    acl = {"enabled": True, "tokens": {"initial_management": TOKEN, "agent": TOKEN}}
    with capturedLogs() as events, MemoryCluster(configuration={"acl": acl, **configuration}) as cluster:
        cluster.advance(3)
        server, headers = cluster["server1"], {"X-Consul-Token": TOKEN}
        roots = server.ask("GET", "/v1/connect/ca/roots?pem=true").text
        variables = {"$URL": url, "$CA": roots, "$JWT": signing_variables()["$JWT"]}
        for method, target, body in requests:
            response = server.ask(method, f"/v1/{target}", _filled(body, variables), headers)
            yield str(response.headers) + ("" if response.status == 200 else response.text)
        cluster.advance(15)
        yield from (server.ask("GET", target, b"", headers).text for target in READS)
        yield from (check["Output"] for check in server.ask("GET", "/v1/health/state/any", b"", headers).json())
    yield from map(text_message, events)


@slow
class PasswordTests(SynchronousTestCase):
    """A server gets a URL with a password in each place."""

    def assertHidden(self, texts):
        """The texts show URLs without their password, and neither half of it."""
        whole = "\n".join(texts)
        self.assertEqual([line[:2000] for line in whole.lower().splitlines() if "zebra" in line or "yak" in line], [])
        self.assertIn("me:***@127.0.0.1:1/a", whole)

    def test_everySetting(self):
        """The table has each setting whose name says that it takes a URL."""
        named = {key for key in SETTINGS if re.search(r"_url|_endpoint$", key)}
        self.assertEqual(named - CONFIGURATIONS.keys(), set())

    def test_settings(self):
        """No output shows the password in a setting, whether the agent refuses that setting or runs with it."""
        for url in URLS:
            texts, accepted = [], {}
            for configuration in _filled(CONFIGURATIONS, {"$URL": url}).values():
                file = Path(self.mktemp() + ".json")
                file.write_text(json.dumps(configuration))
                flags = agent_flags(["-dev", "-config-file", str(file)])
                try:
                    loaded = load_and_validate(flags, None, here=False)
                    storages_of(loaded.snapshot_agent)
                    texts += loaded.warnings
                    accepted = _merged(accepted, configuration)
                except TxconsulError as error:
                    texts.append(str(error))
            self.assertHidden([*texts, *_outputs(accepted, url)])

    def test_fields(self):
        """No output shows the password in a field of a request."""
        for url in URLS:
            self.assertHidden(_outputs({"external_checks": EXTERNAL_CHECKS}, url, chain(*REQUESTS.values())))

    def test_joinEntry(self):
        """Neither the log nor C{agent/self} shows the password in an entry of C{retry_join}."""
        for entry in (f"provider=aws endpoint={URLS[0]}", f"exec=curl {URLS[0]}"):
            self.assertHidden([redact_entry(entry), without_secrets(entry, "RetryJoinLAN")])

    def test_command(self):
        """C{agent/self} hides the password in the command of a check or a watch."""
        self.assertHidden(without_secrets(["sh", "-c", f"curl {URLS[0]} && curl {URLS[2]}", URLS[0]], "args"))

    def test_addressOfAgent(self):
        """A command refuses an address of the agent with a password, and does not show that."""
        self.assertHidden([str(invoke("kv", "get", f"-http-addr={url}", "a")) for url in URLS])

    def test_otherURLs(self):
        """A URL without a password is shown as it is, also if its path or query has an C{@}."""
        for url in ("http://web:80/a@b", "http://web/a:b@c", "http://[::1]:80?a=b@c", "http://me@web:80/a@b"):
            self.assertEqual(without_password(url), url)
