"""Roots that are only names, and connections that they have verified."""

import ssl
from types import SimpleNamespace

from txconsul.client.mesh.lockout import TrustedRoots, Verification
from txconsul.records.mesh.closing_mark import with_closing_mark

OLD, NEW = b"old", b"new"


def response_with(*roots, mark):
    """Return the agent's response about roots. The last one is active."""
    name = with_closing_mark("root", mark)
    rows = [{"Name": name, "Active": one == roots[-1], "RootCert": ssl.DER_cert_to_PEM_cert(one)} for one in roots]
    return {"Roots": rows}


def roots_with(*roots, mark):
    return TrustedRoots(response_with(*roots, mark=mark))


def chain_to(root):
    """Return the verified chain of a connection; with None, that of a resumed session."""
    return [b"leaf", root] if root else []


def verified_by(root, mark=0):
    return Verification(SimpleNamespace(get_verified_chain=lambda: chain_to(root)), mark)
