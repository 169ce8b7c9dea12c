"""
The settings and objects that restrict access, each with all its fields.

L{tests.omissions.test_omissions} leaves out or empties each field in turn. If that silently changes what is allowed,
the row must cite the sentence of the manual that says so.
"""

import json
from base64 import b64encode
from collections.abc import Mapping
from typing import Any, NamedTuple

from tests.agent.auto_config.intro_tokens import authorization
from tests.features.envoy.resources.example_entries import API, INGRESS, TERMINATING, WEB


class Restriction(NamedTuple):
    """
    @ivar complete: the settings, or the body of the write.
    @ivar documented: the page below C{docs} and a part of its sentence, by a pattern for omissions such as C{no a.b}
        and C{empty a.b}. For a setting, the default in the manual's table counts as such a sentence.
    @ivar proxy: the proxy to which a config entry applies.
    """

    complete: dict[str, Any]
    documented: Mapping[str, tuple[str, str]]
    proxy: str = ""


SECRET = "6f0c1a52-7d0e-4b7c-9a41-3c2d5e8f9b10"
AUTO_CONFIG = authorization()
_STATIC = AUTO_CONFIG["authorization"]["static"]
_FILES = {"ca_file": "ca.pem", "cert_file": "cert.pem", "key_file": "key.pem"}
_VERIFY = {"verify_incoming": True, "verify_outgoing": True, "verify_server_hostname": True}
_ACL = {"enabled": True, "default_policy": "deny", "down_policy": "deny", "enable_key_list_policy": True}

SETTINGS = {
    "acl": Restriction(
        {"acl": _ACL | {"tokens": {"initial_management": SECRET}}},
        {
            "* acl": ("configuration.md", "Enable access control (ACLs). | `false`"),
            "no acl.default_policy": ("configuration.md", "no ACL rule matches: `allow` or `deny`. | `allow`"),
            "* acl.down_policy": ("configuration.md", "`async-cache`. | `extend-cache`"),
            "no acl.enable_key_list_policy": ("configuration.md", "permission to list keys. | `false`"),
        },
    ),
    "intentions": Restriction(
        {"default_intention_policy": "deny"},
        {
            "* default_intention_policy": (
                "mesh/intentions.md",
                "`default_intention_policy` applies, or else `acl.default_policy`",
            )
        },
    ),
    "tls": Restriction(
        {"tls": {"defaults": _FILES | _VERIFY | {"tls_min_version": "TLSv1_3"}}},
        {
            "* tls": ("tls.md", "Set all three `verify_` settings"),
            "* tls.defaults": ("tls.md", "Set all three `verify_` settings"),
            "no *.verify_incoming": ("tls.md", "Anyone who reaches port 8300 can read and write everything"),
            "no *.verify_server_hostname": ("tls.md", "Any client agent can pose as a server"),
            "*.tls_min_version": ("configuration.md", "`TLSv1_0` to `TLSv1_3`. | `TLSv1_2`"),
        },
    ),
    "gossip": Restriction(
        {
            "encrypt": b64encode(bytes(32)).decode(),
            "encrypt_verify_incoming": True,
            "serf_lan_allowed_cidrs": ["10.1.0.0/16"],
        },
        {
            "* encrypt": ("tls.md", "Without a key, gossip is not encrypted"),
            "* serf_lan_allowed_cidrs": ("configuration.md", "members of this datacenter may be in; empty: all"),
        },
    ),
    "addresses": Restriction(
        {
            "client_addr": "10.1.2.3",
            "addresses": {"http": '{{ GetInterfaceIP "lo" }}', "grpc": "127.0.0.1"},
            "ports": {"grpc": 8502, "grpc_tls": -1},
            "http_config": {"allow_write_http_from": ["127.0.0.0/8"], "block_endpoints": ["/v1/kv"]},
        },
        {
            "* addresses*": ("configuration.md", "for HTTP. | `client_addr`"),
            "* http_config": ("configuration.md", "may send HTTP write requests; empty: all"),
            "*.allow_write_http_from": ("configuration.md", "may send HTTP write requests; empty: all"),
            "*.block_endpoints": ("configuration.md", "Path prefixes that are blocked"),
        },
    ),
}

AUTO_CONFIGS = {
    "auto_config": Restriction(
        AUTO_CONFIG,
        {
            "*.bound_issuer": ("tls.md", "Without `bound_issuer`, any issuer is accepted"),
            "*.bound_audiences": ("tls.md", "only JWTs that name no audience are"),
            "*.claim_assertions": ("tls.md", "any valid JWT gets the token and the certificate of any node"),
        },
    )
}

POLICIES = {
    "rules": Restriction(
        {
            "Datacenters": ["dc2"],
            "Rules": {"key_prefix": {"": {"policy": "write"}}},
        },
        {"* Datacenters": ("acl.md", "Without a list of datacenters, a policy or identity applies in all")},
    ),
    "exceptions": Restriction(
        {
            "Rules": {
                "key_prefix": {"": {"policy": "write"}, "secret/": {"policy": "deny"}},
                "service": {"web": {"policy": "write", "intentions": "deny"}},
            }
        },
        {
            "*.secret/": ("acl.md", "then the rule with the longest matching prefix"),
            "* Rules.service*": ("acl.md", "find its instances, and read its intentions"),
        },
    ),
}

TOKENS = {
    "identities": Restriction(
        {
            "ExpirationTTL": "1h",
            "ServiceIdentities": [{"ServiceName": "web", "Datacenters": ["dc2"]}],
            "NodeIdentities": [{"NodeName": "web", "Datacenter": "dc2"}],
            "TemplatedPolicies": [
                {"TemplateName": "builtin/service", "TemplateVariables": {"Name": "db"}, "Datacenters": ["dc2"]}
            ],
        },
        {
            "no ExpirationTTL": ("acl.md", "Without it, the token never expires"),
            "*.Datacenters": ("acl.md", "Without a list of datacenters, a policy or identity applies in all"),
        },
    )
}

LOGINS = {
    "jwt": Restriction(
        {
            "Method": {
                "Type": "jwt",
                "MaxTokenTTL": "1h",
                "Config": {
                    "JWTValidationPubKeys": _STATIC["jwt_validation_pub_keys"],
                    "BoundIssuer": "provisioning",
                    "BoundAudiences": ["dc1"],
                    "ClaimMappings": {"email": "email"},
                    "ListClaimMappings": {"groups": "groups"},
                },
            },
            "Rule": {
                "Selector": 'value.email matches "@corp$" and "guests" not in list.groups',
                "BindType": "service",
                "BindName": "web",
            },
        },
        {
            "* Method.MaxTokenTTL": ("acl.md", "Without `MaxTokenTTL`, the token lasts until its logout"),
            "*.BoundIssuer": ("acl.md", "Without `BoundIssuer`, a `jwt` method accepts any issuer"),
            "*.BoundAudiences": ("acl.md", "it accepts only JWTs that name no audience"),
            "* Rule.Selector": ("acl.md", "A rule without a selector applies to every login"),
        },
    )
}

_KEYS = b64encode(json.dumps({"keys": [{"kty": "oct", "k": "b3RoZXI"}]}).encode()).decode()
_JWT = {"Providers": [{"Name": "login", "VerifyClaims": [{"Path": ["role"], "Value": "admin"}]}]}
_REQUEST = {"PathPrefix": "/public", "Methods": ["GET"], "Header": [{"Name": "x-team", "Exact": "ops"}]}
_MATCH = {
    "Path": {"Match": "prefix", "Value": "/public"},
    "Method": "GET",
    "Headers": [{"Match": "prefix", "Name": "x-team", "Value": "ops"}],
    "Query": [{"Match": "regex", "Name": "view", "Value": "a.*"}],
}
_AUTHORITY = {"TLSCertificates": {"TrustedCA": {"Filename": "/ca.pem"}}}

#: Each stays written for those after it.
ENTRIES = {
    "intentions": Restriction(
        {
            "Kind": "service-intentions",
            "Name": "web",
            "JWT": _JWT,
            "Sources": [{"Name": "db", "Permissions": [{"Action": "allow", "HTTP": _REQUEST, "JWT": _JWT}]}],
        },
        {
            "no *JWT": ("mesh/intentions.md", "Without `JWT`, no token is required"),
            "*.VerifyClaims": ("mesh/intentions.md", "Without these, any valid token of the provider is enough"),
            "*.VerifyClaims.*": (
                "mesh/intentions.md",
                "An omitted `Value` is the empty text, and a claim without a `Path` matches no token",
            ),
            "*.HTTP.*": ("mesh/intentions.md", "A condition that is left out matches every request"),
        },
        WEB,
    ),
    "local keys": Restriction(
        {
            "Kind": "jwt-provider",
            "Name": "login",
            "Issuer": "login",
            "Audiences": ["web"],
            "JSONWebKeySet": {"Local": {"JWKS": _KEYS}},
        },
        {
            "* Issuer": ("mesh/intentions.md", "the required `iss` and `aud`; by default any"),
            "* Audiences": ("mesh/intentions.md", "the required `iss` and `aud`; by default any"),
        },
        WEB,
    ),
    "remote keys": Restriction(
        {
            "Kind": "jwt-provider",
            "Name": "login",
            "JSONWebKeySet": {"Remote": {"URI": "https://keys.example/jwks", "JWKSCluster": _AUTHORITY}},
        },
        {"*.JWKSCluster*": ("mesh/intentions.md", "Without `TrustedCA`, it trusts the CAs")},
        WEB,
    ),
    "api-gateway": Restriction(
        {
            "Kind": API,
            "Name": API,
            "Listeners": [
                {
                    "Name": "web",
                    "Port": 8080,
                    "Protocol": "http",
                    "Hostname": "*.example.com",
                    "TLS": {"Certificates": [{"Kind": "inline-certificate", "Name": "site"}], "MinVersion": "TLSv1_3"},
                }
            ],
        },
        {
            "* Listeners.TLS": ("mesh/api-gateway.md", "Without TLS settings, a listener serves plain text"),
            "*.Certificates": (
                "mesh/api-gateway.md",
                "but no `Certificates`, it uses a certificate from the mesh's CA",
            ),
            "*.MinVersion": ("mesh/api-gateway.md", "The lowest version is TLS 1.2 by default"),
            "*.Hostname": ("mesh/api-gateway.md", "A listener without a `Hostname` accepts every host"),
        },
        API,
    ),
    "api-gateway with the mesh's certificate": Restriction(
        {
            "Kind": API,
            "Name": API,
            "TLS": {"Enabled": True, "TLSMinVersion": "TLSv1_3"},
            "Listeners": [
                {"Name": name, "Port": port, "Protocol": "http"} for name, port in (("web", 80), ("own", 81))
            ],
        },
        {
            "* TLS": ("mesh/api-gateway.md", "Without TLS settings, a listener serves plain text"),
            "*.TLSMinVersion": ("mesh/api-gateway.md", "The lowest version is TLS 1.2 by default"),
        },
        API,
    ),
    "http-route": Restriction(
        {
            "Kind": "http-route",
            "Name": "site",
            "Parents": [{"Name": API, "SectionName": "web"}],
            "Hostnames": ["shop.example.com"],
            "Rules": [{"Matches": [_MATCH], "Services": [{"Name": "db"}]}],
        },
        {
            "* Hostnames": ("mesh/api-gateway.md", "or else those of routes without `Hostnames`"),
            "* Rules.Matches": ("mesh/api-gateway.md", "A rule without `Matches` matches every request"),
            "* Rules.Matches.Path": ("mesh/api-gateway.md", "A condition that is left out matches every request"),
            "* Rules.Matches.Method": ("mesh/api-gateway.md", "A condition that is left out matches every request"),
            "* Rules.Matches.Headers": ("mesh/api-gateway.md", "A condition that is left out matches every request"),
            "* Rules.Matches.Query": ("mesh/api-gateway.md", "A condition that is left out matches every request"),
            "*.SectionName": ("mesh/api-gateway.md", "A parent without a `SectionName` stands for all listeners"),
        },
        API,
    ),
    "ingress-gateway": Restriction(
        {
            "Kind": INGRESS,
            "Name": INGRESS,
            "TLS": {"Enabled": True, "TLSMinVersion": "TLSv1_3"},
            "Listeners": [
                {"Port": 8081, "Protocol": "http", "Services": [{"Name": "db", "Hosts": ["db.example.com"]}]}
            ],
        },
        {
            "* TLS": ("mesh/gateways.md", "Without `TLS`, a listener serves plain text"),
            "*.TLSMinVersion": ("mesh/gateways.md", "The lowest version is TLS 1.2 by default"),
            "*.Hosts": ("mesh/gateways.md", "A service without `Hosts` is reached as `NAME.ingress.*`"),
        },
        INGRESS,
    ),
    "ingress listener": Restriction(
        {
            "Kind": INGRESS,
            "Name": INGRESS,
            "Listeners": [
                {
                    "Port": 8081,
                    "Protocol": "http",
                    "TLS": {"Enabled": True, "TLSMinVersion": "TLSv1_3"},
                    "Services": [{"Name": "db"}],
                }
            ],
        },
        {
            "* Listeners.TLS": ("mesh/gateways.md", "Without `TLS`, a listener serves plain text"),
            "*.TLSMinVersion": ("mesh/gateways.md", "The lowest version is TLS 1.2 by default"),
        },
        INGRESS,
    ),
    "terminating-gateway": Restriction(
        {
            "Kind": TERMINATING,
            "Name": TERMINATING,
            "Services": [
                {"Name": "legacy", "CAFile": "/ca.pem", "SNI": "legacy.example.com"},
            ],
        },
        {
            "* Services": ("mesh/gateways.md", "The gateway serves only the services that its entry lists"),
            "*.SNI": ("mesh/gateways.md", "Without `SNI`, it accepts any certificate of that CA"),
        },
        TERMINATING,
    ),
}
