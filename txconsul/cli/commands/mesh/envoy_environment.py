"""The environment of Envoy, which has no token: headers and access logs can show its variables."""

from __future__ import annotations

import re

from txconsul.cli.command_call import Call

#: The variables of Consul's programs that have a credential, or name its file. C{CONSUL_LOCAL_CONFIG} can have tokens.
_CREDENTIAL = re.compile("CONSUL.*(?:TOKEN|SECRET|PASSWORD|_AUTH|_KEY|_CONFIG)", re.IGNORECASE)
#: A shorter token, such as C{root}, can be a part of any value by chance.
_DISTINCT_LENGTH = 16


def envoy_environment(call: Call) -> dict[str, str]:
    """The command's environment without credentials, and without other variables that have a token or its file."""
    given = [call.settings().token, call.flags["token"], call.flags["token-file"]]
    given += [value for name, value in call.environment.items() if _CREDENTIAL.search(name) and "TOKEN" in name.upper()]
    secrets = {text.strip() for text in given if text} - {""}

    def is_secret(value: str) -> bool:
        return value.strip() in secrets or any(len(one) >= _DISTINCT_LENGTH and one in value for one in secrets)

    return {
        name: value for name, value in call.environment.items() if not (_CREDENTIAL.search(name) or is_secret(value))
    }
