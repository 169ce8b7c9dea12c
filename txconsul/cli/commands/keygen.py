"""C{txconsul keygen}: make a key that encrypts gossip."""

from __future__ import annotations

import secrets
from base64 import b64encode

from txconsul.cli.command_call import Call, command

#: For AES-256.
_KEY_BYTES = 32


@command()
def run(call: Call) -> None:
    """
    Usage: txconsul keygen

      Makes a random key for the encryption of gossip. Use it for "encrypt" in the
      configuration of all agents, or for their flag -encrypt.
    """
    call.print(b64encode(secrets.token_bytes(_KEY_BYTES)))
