"""C{txconsul connect ca}: the authority that signs the mesh's certificates."""

from __future__ import annotations

import json

from txconsul.cli.command_call import Call, Failed, command, failing, failing_on_os_error
from txconsul.cli.http_flags import CLIENT_FLAGS, SERVER_FLAGS, SERVER_WRITE_FLAGS
from txconsul.cli.input_data import decode_json, read_text
from txconsul.language.go.flags import BOOL, STRING, Flag
from txconsul.remedies.mesh import skip_cross_signing

_PATH = "/v1/connect/ca/configuration"
_FORCE_KEY = "ForceWithoutCrossSigning"


@command(*CLIENT_FLAGS, *SERVER_FLAGS)
def get_config(call: Call) -> None:
    """
    Usage: txconsul connect ca get-config [options]

      Shows the configuration of the mesh's certificate authority as JSON. A private
      key that was configured is part of it.
    """
    client = call.client("Error initializing client: ")
    config = client.call("GET", _PATH, error_prefix="Error querying CA configuration").fields()
    call.print(json.dumps(config, indent="\t", ensure_ascii=False), raw=True)


@command(
    Flag("config-file", STRING, "File with the configuration, as JSON."),
    Flag(
        "force-without-cross-signing",
        BOOL,
        "Change the root certificate even if the old one cannot cross-sign it. Services refuse each other's"
        " connections until they have the new one.",
    ),
    *CLIENT_FLAGS,
    *SERVER_WRITE_FLAGS,
)
def set_config(call: Call) -> None:
    """
    Usage: txconsul connect ca set-config [options]

      Changes the configuration of the mesh's certificate authority. A new key makes
      a new root certificate, which the old one cross-signs.

          $ txconsul connect ca set-config -config-file=ca.json

      with a file such as:

          { "Provider": "consul", "Config": { "LeafCertTTL": "24h" } }
    """
    client = call.client("Error initializing client: ")
    name = call.required_flag("config-file", "The -config-file flag is required")
    with failing_on_os_error("Error reading config file", name), failing("Error parsing config file", Failed):
        config = decode_json(read_text(name), call.print_error)
    if not isinstance(config, dict):
        raise Failed("Error parsing config file: it holds no object")
    is_forced = call.flags["force-without-cross-signing"]
    if not is_forced and (_asks_to_force(config) or _asks_to_force(config.get("Config"))):
        call.print_error(f"Warning: {_FORCE_KEY} in the file is ignored. To get its effect, {skip_cross_signing()}.")
    config[_FORCE_KEY] = is_forced
    client.call("PUT", _PATH, body=config, error_prefix="Error setting CA configuration").read()
    call.print("Configuration updated!")


def _asks_to_force(settings: object) -> bool:
    return isinstance(settings, dict) and any(key.lower() == _FORCE_KEY.lower() and settings[key] for key in settings)
