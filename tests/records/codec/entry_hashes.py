"""Configuration entries, and their hashes in Consul."""

from typing import Any

#: Entries, and their hashes in Consul.
HASHES: list[tuple[dict[str, Any], int]] = [
    (
        {
            "Defaults": {"MaxConcurrentRequests": 0, "MaxConnections": 10, "MaxPendingRequests": 0},
            "Kind": "ingress-gateway",
            "Listeners": [
                {
                    "Port": 8443,
                    "Protocol": "http",
                    "Services": [
                        {
                            "Hosts": ["web.example.test"],
                            "MaxConnections": 5,
                            "Name": "web",
                            "RequestHeaders": {"Set": {"x-i": "y"}},
                        },
                        {"Hosts": None, "Name": "api"},
                    ],
                },
                {"Port": 9000, "Protocol": "tcp", "Services": [{"Hosts": None, "Name": "db"}]},
            ],
            "Name": "front",
            "TLS": {"Enabled": True, "TLSMinVersion": "TLSv1_2"},
        },
        2566997774862909063,
    ),
    (
        {
            "Kind": "terminating-gateway",
            "Name": "out",
            "Services": [
                {
                    "CAFile": "/etc/ca.pem",
                    "CertFile": "/etc/c.pem",
                    "KeyFile": "/etc/k.pem",
                    "Name": "legacy",
                    "SNI": "legacy.test",
                },
                {"Name": "*"},
            ],
        },
        5623752815689766496,
    ),
    (
        {
            "Kind": "service-splitter",
            "Name": "web",
            "Splits": [
                {"RequestHeaders": {"Set": {"x-s": "a"}}, "Weight": 60.5},
                {"ResponseHeaders": {"Add": {"x-r": "b"}, "Remove": ["x-o"]}, "Service": "web-next", "Weight": 39.5},
            ],
        },
        2013807410505919570,
    ),
    (
        {
            "Kind": "service-router",
            "Name": "api",
            "Routes": [
                {
                    "Destination": {
                        "IdleTimeout": "9s",
                        "NumRetries": 3,
                        "PrefixRewrite": "/",
                        "RequestHeaders": {"Add": {"x-z": "y"}},
                        "RequestTimeout": "5s",
                        "RetryOn": ["reset"],
                        "RetryOnConnectFailure": True,
                        "RetryOnStatusCodes": [502, 503],
                        "Service": "admin",
                    },
                    "Match": {
                        "HTTP": {
                            "CaseInsensitive": True,
                            "Header": [{"Exact": "1", "Name": "x-a"}, {"Invert": True, "Name": "x-b", "Present": True}],
                            "Methods": ["GET", "POST"],
                            "PathPrefix": "/admin",
                            "QueryParam": [{"Name": "q", "Regex": "^a"}],
                        }
                    },
                },
                {"Match": {"HTTP": {"PathExact": "/ping"}}},
                {"Destination": {"Service": "web"}},
            ],
        },
        1295934740952316543,
    ),
    (
        {
            "Kind": "service-intentions",
            "Name": "*",
            "Sources": [{"Action": "deny", "Name": "*", "Precedence": 5, "Type": "consul"}],
        },
        10208358216941922384,
    ),
]
