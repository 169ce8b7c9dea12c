"""
What a recording adds to the data of the release before. Add each kind that is stored for the first time.

Nothing here may expire, or have a response that depends on the time.
"""

from txconsul import __version__

#: The default checks of a sidecar would connect to its port.
_SIDECAR = {"check": {"ttl": "876000h"}}
#: A service whose check has a port at its sidecar. Nothing listens there, so the result is always the same.
_EXPOSED = {
    "Name": "exposed",
    "Address": "127.0.28.9",
    "Port": 7102,
    "Check": {"HTTP": "http://127.0.28.9:7102/health", "Interval": "876000h"},
    "Connect": {"SidecarService": {**_SIDECAR, "Proxy": {"Expose": {"Checks": True}}}},
}

#: Settings for C{agent.json}. The automatic port of this sidecar has a file of its own.
SETTINGS = {"services": [{"name": "configured", "port": 7100, "connect": {"sidecar_service": _SIDECAR}}]}
#: Ports only for the writes, so that a sidecar or an exposed check gets another port if the stored one is not read.
WRITING_PORTS = {"sidecar_min_port": 21100, "expose_min_port": 21600}
#: Paths and bodies for PUT.
WRITES = (
    ("/v1/agent/service/register", {"Name": "registered", "Port": 7101, "Connect": {"SidecarService": _SIDECAR}}),
    ("/v1/agent/service/register", _EXPOSED),
    ("/v1/txconsul/verify-state", None),
    (f"/v1/kv/release/{__version__}", b"recorded"),
)
#: The files of a set for C{apply}. Only the set's record says that the key belongs to it.
SET_FILES = {
    "set.hcl": 'Name = "recorded"\nKeyPrefix = "applied/"\n',
    "config/applied.hcl": 'Kind = "service-defaults"\nName = "applied"\n',
    "keys/colour": "blue",
}
#: Paths for GET, and whether a snapshot has their data.
READS = {
    "/v1/agent/service/configured-sidecar-proxy": False,
    "/v1/agent/service/registered-sidecar-proxy": False,
    "/v1/kv/release/?recurse": True,
}


def _intentions(denied: int) -> dict[str, object]:
    sources = [{"Name": f"caller-{one:03}", "Action": "deny" if one < denied else "allow"} for one in range(160)]
    return {"Kind": "service-intentions", "Name": "popular", "Sources": sources}


#: The methods, paths and bodies of the last writes at the secured server. Unlike those above, later releases do not
#: inherit them, so they may be large.
SECURED_WRITES = (
    # The history keeps only the changed sources, and cannot name all of them.
    ("PUT", "/v1/config", _intentions(denied=0)),
    ("PUT", "/v1/config", _intentions(denied=102)),
    # An event has an expiry.
    ("PUT", "/v1/txconsul/kv/expiring?ttl=87600h", b"expiring"),
    ("DELETE", "/v1/kv/expiring", None),
    # The deletion is a gap in the events.
    *(("PUT", f"/v1/kv/large/{number}", bytes(500_000)) for number in range(18)),
    ("DELETE", "/v1/kv/large/?recurse", None),
)
