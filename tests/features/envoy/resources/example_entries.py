"""
The data of L{tests.features.envoy.resources.test_entry_fields}: a small mesh, and entries in which each field can have
an effect.
"""

import json
from base64 import b64encode
from typing import Any

from tests.net.tls.issued import CLIENT, SERVER, certificate_pem, key_pem

Entry = dict[str, Any]

WEB, SHOP = "web-sidecar-proxy", "shop-sidecar-proxy"
API, INGRESS, MESH, TERMINATING = (f"{kind}-gateway" for kind in ("api", "ingress", "mesh", "terminating"))


def _sidecar(name: str, port: int, zone: str, status: str = "passing", **proxy: object) -> Entry:
    sidecar = {"Proxy": proxy, "Check": {"TTL": "24h", "Status": status}}
    locality = {"Region": zone[0], "Zone": zone}
    return {"Name": name, "Port": port, "Locality": locality, "Connect": {"SidecarService": sidecar}}


_UPSTREAMS = [
    {"DestinationName": "db", "LocalBindPort": 9000},
    {"DestinationName": "db", "Datacenter": "dc2", "LocalBindPort": 9001},
]
#: C{web} lists its upstreams, and C{shop} is a transparent proxy.
SERVICES: list[Entry] = [
    {**_sidecar("web", 80, "a1", Upstreams=_UPSTREAMS), "Check": {"HTTP": "http://127.0.0.1:80/up", "Interval": "24h"}},
    _sidecar("shop", 81, "a1", Mode="transparent"),
    _sidecar("db", 82, "a1"),
    {**_sidecar("db", 83, "a2", "warning"), "ID": "db2"},
    _sidecar("near", 84, "a1"),
    _sidecar("far", 85, "b1"),
    {"Name": "legacy", "Address": "legacy.example.com", "Port": 86},
    *({"Kind": kind, "Name": kind, "Port": 8443 + at} for at, kind in enumerate((API, INGRESS, MESH, TERMINATING))),
]

_SUBSETS = {"one": {"Filter": "Service.Port != 1"}, "other": {}}
_KEYS = b64encode(json.dumps({"keys": [{"kty": "oct", "k": "c2VjcmV0"}]}).encode()).decode()
_JWT = {"Providers": [{"Name": "login", "VerifyClaims": [{"Path": ["role"], "Value": "admin"}]}]}
_PEM = {"Certificate": certificate_pem(SERVER[0]).decode(), "PrivateKey": key_pem(SERVER[1]).decode()}
_CERTIFICATES = [{"Kind": f"{kind}-certificate", "Name": "site"} for kind in ("file-system", "inline")]
_LISTENERS = [
    {"Name": "web", "Port": 8080, "Protocol": "http", "TLS": {"Certificates": _CERTIFICATES, "MinVersion": "TLSv1_2"}},
    {"Name": "sql", "Port": 5432, "Protocol": "tcp"},
]
_HTTP_ROUTE = {"Name": "site", "Parents": [{"Kind": API, "Name": API, "SectionName": "web"}]}
_TCP_ROUTE = {
    "Name": "sql",
    "Parents": [{"Kind": API, "Name": API, "SectionName": "sql"}],
    "Services": [{"Name": "sql"}],
}
#: These exist in every test. An example with the same name replaces one for a while.
BASE: list[Entry] = [
    {"Kind": "mesh", "AllowEnablingPermissiveMutualTLS": True},
    *(
        {"Kind": "service-defaults", "Name": name, "Protocol": "http"}
        for name in ("web", "db", "near", "far", "other", "legacy")
    ),
    *({"Kind": "service-resolver", "Name": name, "Subsets": _SUBSETS} for name in ("near", "other")),
    {
        "Kind": "service-resolver",
        "Name": "db",
        "Failover": {"*": {"Targets": [{"Service": "far"}, {"Service": "near"}]}},
    },
    *(
        {"Kind": "jwt-provider", "Name": name, "Issuer": name, "JSONWebKeySet": {"Local": {"JWKS": _KEYS}}}
        for name in ("login", "loginother")
    ),
    {"Kind": "service-intentions", "Name": "web", "Sources": [{"Name": "db", "Action": "allow"}], "JWT": _JWT},
    {"Kind": TERMINATING, "Name": TERMINATING, "Services": [{"Name": "legacy"}, {"Name": "outside"}]},
    {"Kind": "file-system-certificate", "Name": "site", "Certificate": "/cert.pem", "PrivateKey": "/key.pem"},
    {"Kind": "inline-certificate", "Name": "site", **_PEM},
    {"Kind": API, "Name": API, "Listeners": _LISTENERS},
    {"Kind": "http-route", **_HTTP_ROUTE, "Rules": [{"Services": [{"Name": "db"}]}]},
    {"Kind": "tcp-route", **_TCP_ROUTE},
]

_LUA = {"ProxyType": "connect-proxy", "Listener": "inbound", "Script": "function envoy_on_request(r) end"}
_PROXY = {
    "EnvoyExtensions": [{"Name": "builtin/lua", "Arguments": _LUA}],
    "Expose": {"Paths": [{"Path": "/metrics", "ListenerPort": 21500, "LocalPathPort": 80}]},
}
#: It cannot be applied, which is when C{Required} matters.
_LAMBDA = {
    "EnvoyExtensions": [{"Name": "builtin/aws/lambda", "Arguments": {"ARN": "arn:aws:lambda:eu-west-1:1:function:a"}}]
}
_PATHS = [{"PathExact": "/a"}, {"PathPrefix": "/b"}, {"PathRegex": "/c"}]
_SDS = {"ClusterName": "sds", "CertResource": "site"}
_TLS = {"Enabled": True, "TLSMinVersion": "TLSv1_2"}
_FILTERS = {"Filters": {"Headers": [{}], "URLRewrite": {"Path": "/new"}}, "ResponseFilters": {"Headers": [{}]}}
_CONDITION = {"Match": "exact", "Name": "a", "Value": "b"}
_REMOTE = {"URI": "https://login.example.com/keys", "RetryPolicy": {"RetryPolicyBackOff": {"BaseInterval": "1s"}}}


def _conditions(*kinds: str) -> list[Entry]:
    return [{"Name": "a", "Present": True}, *({"Name": "a", kind: "b"} for kind in kinds)]


def _with_keys(**remote: object) -> Entry:
    return {"Name": "login", "JSONWebKeySet": {"Remote": {**_REMOTE, **remote}}}


def _trusting(**certificates: object) -> Entry:
    return _with_keys(JWKSCluster={"TLSCertificates": certificates})


def _ingress(protocol: str, service: Entry, **listener: object) -> Entry:
    services = [{"Name": "db", **service}]
    return {"Name": INGRESS, "Listeners": [{"Port": 8000, "Protocol": protocol, "Services": services, **listener}]}


#: For each kind: the proxies that are examined, and valid entries. Lists and maps of records need an item here.
EXAMPLES: dict[str, tuple[list[str], list[Entry]]] = {
    API: (
        [API],
        [
            {"Name": API, "Listeners": _LISTENERS},
            {"Name": API, "Listeners": _LISTENERS, "TLS": _TLS},
            {"Name": API, "Listeners": [{**_LISTENERS[0], "TLS": {"SDS": _SDS}}, _LISTENERS[1]], "TLS": {"SDS": _SDS}},
        ],
    ),
    "exported-services": (
        [],
        [{"Name": "default", "Services": [{"Name": "db", "Consumers": [{"Peer": "east"}, {"Partition": "default"}]}]}],
    ),
    "file-system-certificate": ([API], [{"Name": "site", "Certificate": "/cert.pem", "PrivateKey": "/key.pem"}]),
    "inline-certificate": ([API], [{"Name": "site", **_PEM}]),
    "http-route": (
        [API],
        [
            {
                **_HTTP_ROUTE,
                "Rules": [
                    {
                        "Matches": [
                            {"Path": {"Match": "prefix", "Value": "/a"}, "Headers": [_CONDITION], "Query": [_CONDITION]}
                        ],
                        "Services": [{"Name": "near"}, {"Name": "far"}],
                        **_FILTERS,
                    },
                ],
            },
            {**_HTTP_ROUTE, "Rules": [{"Services": [{"Name": "near", **_FILTERS}]}]},
            {
                **_HTTP_ROUTE,
                "Hostnames": ["a.example"],
                "Rules": [{"Services": [{"Name": "db", "TLS": {"SDS": _SDS}}]}],
            },
        ],
    ),
    "tcp-route": ([API], [_TCP_ROUTE, {**_TCP_ROUTE, "Services": [{"Name": "sql", "TLS": {"SDS": _SDS}}]}]),
    INGRESS: (
        [INGRESS],
        [
            {**_ingress("http", {}), "TLS": _TLS},
            _ingress("http", {}, TLS=_TLS),
            {**_ingress("http", {}), "TLS": {"SDS": _SDS}},
            _ingress("http", {}, TLS={"SDS": _SDS}),
            _ingress("http", {"Hosts": ["db.example.com"], "TLS": {"SDS": _SDS}}),
            _ingress("tcp", {"Name": "sql"}),
            _ingress("http2", {"Name": "*"}),
        ],
    ),
    "jwt-provider": (
        [WEB],
        [
            {
                **_with_keys(),
                "Forwarding": {"HeaderName": "x-claims"},
                "Locations": [{"Header": {"Name": "a"}}, {"QueryParam": {"Name": "b"}}, {"Cookie": {"Name": "c"}}],
            },
            {"Name": "login", "JSONWebKeySet": {"Local": {"JWKS": _KEYS}}},
            {"Name": "login", "JSONWebKeySet": {"Local": {"Filename": "/keys"}}},
            _trusting(CaCertificateProviderInstance={"InstanceName": "a", "CertificateName": "b"}),
            *(_trusting(TrustedCA={key: "Y2Ex"}) for key in ("EnvironmentVariable", "Filename", "InlineBytes")),
            _trusting(TrustedCA={"InlineString": _PEM["Certificate"]}),
        ],
    ),
    "mesh": ([WEB, SHOP, MESH], [{"TLS": {way: {"TLSMinVersion": "TLSv1_2"} for way in ("Incoming", "Outgoing")}}]),
    "proxy-defaults": (
        [WEB, SHOP],
        [
            {"Name": "global", **_PROXY},
            {"Name": "global", **_LAMBDA},
            {"Name": "global", "AccessLogs": {"Enabled": True}},
            {"Name": "global", "AccessLogs": {"Enabled": True, "Type": "file", "Path": "/access.log"}},
            {"Name": "global", "FailoverPolicy": {"Mode": "order-by-locality"}},
        ],
    ),
    "service-defaults": (
        [WEB, SHOP, TERMINATING],
        [
            {
                "Name": "web",
                "Protocol": "http",
                "RateLimits": {
                    "InstanceLevel": {
                        "RequestsPerSecond": 1,
                        "Routes": [{**path, "RequestsPerSecond": 1} for path in _PATHS],
                    }
                },
            },
            {
                "Name": "web",
                "Protocol": "http",
                "UpstreamConfig": {"Overrides": [{"Name": "db", "ConnectTimeoutMs": 9}]},
            },
            {"Name": "web", "Protocol": "http", **_PROXY},
            {"Name": "shop"},
            {"Name": "shop", **_LAMBDA},
            {"Name": "far", "Protocol": "http"},
            {"Name": "outside", "Destination": {"Addresses": ["10.9.9.9"], "Port": 443}},
        ],
    ),
    "service-intentions": (
        [WEB],
        [
            {"Name": "web", "Sources": [{"Name": "db", "Action": "deny"}]},
            {"Name": "web", "Sources": [{"Name": "db", "Action": "allow"}], "JWT": _JWT},
            {
                "Name": "web",
                "Sources": [
                    {
                        "Name": "db",
                        "Permissions": [
                            *({"Action": "deny", "HTTP": path} for path in _PATHS),
                            {
                                "Action": "allow",
                                "HTTP": {"Header": _conditions("Exact", "Prefix", "Suffix", "Contains", "Regex")},
                                "JWT": _JWT,
                            },
                            {"Action": "deny", "HTTP": {"PathPrefix": "/"}},
                        ],
                    }
                ],
            },
        ],
    ),
    "service-resolver": (
        [WEB],
        [
            {"Name": "db", "Subsets": _SUBSETS, "DefaultSubset": "one"},
            {"Name": "db", "Redirect": {"Service": "near"}},
            {"Name": "db", "Failover": {"*": {"Service": "near"}}},
            {
                "Name": "db",
                "Failover": {
                    "*": {"Targets": [{"Service": "far"}, {"Service": "near"}], "Policy": {"Mode": "order-by-locality"}}
                },
            },
            {"Name": "db", "LoadBalancer": {"Policy": "least_request"}},
            {
                "Name": "db",
                "LoadBalancer": {
                    "Policy": "ring_hash",
                    "HashPolicies": [{"Field": "cookie", "FieldValue": "a"}, {"SourceIP": True}],
                },
            },
        ],
    ),
    "service-router": (
        [WEB],
        [
            {
                "Name": "db",
                "Routes": [
                    *({"Match": {"HTTP": path}, "Destination": {"Service": "near"}} for path in _PATHS),
                    {
                        "Match": {
                            "HTTP": {
                                "Header": _conditions("Exact", "Prefix", "Suffix", "Regex"),
                                "QueryParam": _conditions("Exact", "Regex"),
                            }
                        }
                    },
                ],
            }
        ],
    ),
    "service-splitter": (
        [WEB],
        [{"Name": "db", "Splits": [{"Weight": 50, "Service": "near"}, {"Weight": 50, "Service": "far"}]}],
    ),
    TERMINATING: (
        [TERMINATING],
        [{"Name": TERMINATING, "Services": [{"Name": "legacy", "CAFile": "/a", "CertFile": "/b", "KeyFile": "/c"}]}],
    ),
}

#: Valid values for fields that do not take any text or number, by the ends of their paths. A tuple has one for
#: each item of a list, which change together.
VALUES: dict[str, object] = {
    "AccessLogs.Type": "stderr",
    "Action": "allow",
    "Arguments": {**_LUA, "Listener": "outbound"},
    "BalanceInboundConnections": "exact_balance",
    "BalanceOutboundConnections": "exact_balance",
    "Certificates.Kind": "inline-certificate",
    "CipherSuites": ["TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"],
    "ECDHCurves": ["P-384"],
    "Config": {"local_connect_timeout_ms": 7},
    "ConsulVersion": "< 1.0.0",
    "DefaultSubset": "other",
    "DiscoveryType": "LOGICAL_DNS",
    "EnvoyClusterJSON": json.dumps({"@type": "type.googleapis.com/envoy.config.cluster.v3.Cluster", "name": "a"}),
    "EnvoyListenerJSON": json.dumps({"@type": "type.googleapis.com/envoy.config.listener.v3.Listener", "name": "a"}),
    "EnvoyVersion": "< 1.0.0",
    "ExtProc": [{"Mode": "override"}],
    "FailoverPolicy.Mode": "sequential",
    "Field": "header",
    "Filter": "Service.Port == 1",
    "HeadersWithUnderscoresAction": "DROP_HEADER",
    "InlineBytes": "Y2Ey",
    "InlineString": certificate_pem(CLIENT[0]).decode(),
    "JSONFormat": '{"a": "b"}',
    "JWKS": b64encode(json.dumps({"keys": [{"kty": "oct", "k": "b3RoZXI"}]}).encode()).decode(),
    "Listeners.Protocol": "http",
    "LoadBalancer.Policy": "random",
    "Match": "regex",
    "MaxInterval": "9s",
    "MaxVersion": "TLSv1_2",
    "MeshGateway.Mode": "local",
    "Method": "GET",
    "Methods": ["GET"],
    "Mode": "transparent",
    "MutualTLSMode": "permissive",
    "PathWithEscapedSlashesAction": "REJECT_REQUEST",
    "Policy.Mode": "sequential",
    "PrefixRewrite": "/other",
    "PrioritizeByLocality.Mode": "failover",
    "Protocol": "http2",
    "Regions": ["b", "a"],
    "RetryOn": ["reset"],
    "Service": "other",
    "Splits.Weight": (30, 70),
    "TLSMaxVersion": "TLSv1_2",
}

_ONE_VALUE = "only one value is valid"
_PRESENT = "it is required without another condition, and refused with one"
_EXTENSION = {"EnvoyExtensions.Name": "no other one is valid with the same Arguments"}
_LEGACY = "only the servers set it, for the API of single intentions"
#: For each kind: the fields beside C{Meta} whose change rightly goes unnoticed or is always refused, with the reasons.
EXCEPTIONS: dict[str, dict[str, str]] = {
    "http-route": {"Parents.Kind": _ONE_VALUE},
    "tcp-route": {"Parents.Kind": _ONE_VALUE},
    INGRESS: {"Listeners.Services.Meta": "it is for people"},
    "proxy-defaults": {**_EXTENSION, "Protocol": "the servers copy it from Config"},
    "service-defaults": {**_EXTENSION, "UpstreamConfig.Defaults.Name": "it must be empty"},
    "service-intentions": {
        **{f"Sources.Legacy{name}": _LEGACY for name in ("CreateTime", "ID", "Meta", "UpdateTime")},
        "Sources.Description": "it is for people",
        "Sources.Permissions.HTTP.Header.Present": _PRESENT,
        "Sources.Precedence": "the servers compute it",
        "Sources.Type": _ONE_VALUE,
    },
    "service-router": {f"Routes.Match.HTTP.{name}.Present": _PRESENT for name in ("Header", "QueryParam")},
}
