"""C{txconsul version}: the program's version, and that of the Consul it is compatible with."""

from __future__ import annotations

lazy import json

from txconsul import CONSUL_VERSION, RELEASE_DATE, __version__
from txconsul.cli.command_call import FORMAT_FLAG, Call, command

#: Versions of Consul's protocol: the default, the oldest and the newest.
_DEFAULT, _MIN, _MAX = 2, 2, 3


@command(FORMAT_FLAG)
def run(call: Call) -> None:
    """
    Usage: txconsul version [options]

      Shows the version of Consul that this program is compatible with, its own
      version, and its protocol versions.
    """
    call.print(_version_json() if call.wants_json() else _version_text())


def _version_text() -> str:
    return (
        f"Consul v{CONSUL_VERSION}\n"
        f"Revision txconsul-{__version__}\n"
        f"Protocol {_DEFAULT} spoken by default, understands {_MIN} to {_MAX} "
        f"(agent will automatically use protocol >{_DEFAULT} when speaking to compatible agents)\n"
    )


def _version_json() -> str:
    fields = {
        "Version": CONSUL_VERSION,
        "Revision": f"txconsul-{__version__}",
        "Prerelease": "",
        "BuildDate": RELEASE_DATE,
        "RPC": {"Default": _DEFAULT, "Min": _MIN, "Max": _MAX},
    }
    return json.dumps(fields, indent=3)
