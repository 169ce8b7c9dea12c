"""
A server's CPU time for a login with many binding rules, and for a read by one of many tokens that share a large policy.

    python -m benchmarks.acl_costs [--old PROGRAM] [--binding-rules 100 1000] [--tokens 1 300 3000]

Each token has a service identity of its own. The tokens are used in turn, and their first use is not counted.
"""

import argparse
import json
import time
from collections.abc import Callable, Sequence
from contextlib import closing
from functools import partial
from http.client import HTTPConnection
from typing import Any

import jwt
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from benchmarks.agents import DEADLINE_SECONDS, HTTP_PORT, Server
from benchmarks.report import print_header, print_row

ROOT = "7d3c1a52-0b1e-4c57-9a44-1f0f6e2b8c11"
ACL = f'-hcl=acl {{ enabled = true, default_policy = "allow", tokens {{ initial_management = "{ROOT}" }} }}'
#: 5,000 rules.
RULES = "".join(
    f'key_prefix "team/{n}/" {{ policy = "write" }}\nservice "team-{n}" {{ policy = "read" }}\n' for n in range(2500)
)
Requests = list[Callable[[], object]]


def ask(connection: HTTPConnection, method: str, path: str, document: object = None, token: str = ROOT) -> Any:
    connection.request(method, f"/v1/{path}", document and json.dumps(document), {"X-Consul-Token": token})
    response = connection.getresponse()
    text = response.read()
    if response.status != 200:
        raise SystemExit(f"{method} {path} has failed: {response.status} {text!r}")
    return json.loads(text)


def logins(connection: HTTPConnection, rules: int) -> Requests:
    """Write an auth method with so many binding rules, and return logins that match one of them."""
    key = ec.generate_private_key(ec.SECP256R1())
    public = key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()
    settings = {"JWTValidationPubKeys": [public], "JWTSupportedAlgs": ["ES256"], "ClaimMappings": {"sub": "sub"}}
    ask(connection, "PUT", "acl/auth-method", {"Name": "teams", "Type": "jwt", "Config": settings})
    for number in range(rules):
        rule = {"Selector": f'value.sub matches "^team{number}-.*"', "BindType": "service", "BindName": f"team{number}"}
        ask(connection, "PUT", "acl/binding-rule", {"AuthMethod": "teams", **rule})
    claims = {"sub": "team0-web", "nbf": int(time.time()) - 5, "exp": int(time.time()) + 3600}
    bearer = jwt.encode(claims, jwt.Key.load(key, "ES256"), "ES256")
    return [partial(ask, connection, "POST", "acl/login", {"AuthMethod": "teams", "BearerToken": bearer}, "")] * 10


def reads(connection: HTTPConnection, tokens: int) -> Requests:
    """Write so many tokens, and return at least 300 reads with them."""
    links = {"Policies": [{"ID": ask(connection, "PUT", "acl/policy", {"Name": "shared", "Rules": RULES})["ID"]}]}
    documents = ({**links, "ServiceIdentities": [{"ServiceName": f"app{number}"}]} for number in range(tokens))
    secrets = [ask(connection, "PUT", "acl/token", document)["SecretID"] for document in documents]
    return [partial(ask, connection, "GET", "kv/bench/1", None, secret) for secret in secrets] * -(-300 // tokens)


def milliseconds(program: str, prepare: Callable[[HTTPConnection, int], Requests], size: int) -> float:
    """Return the CPU time of a new server for each request, when they are sent for the second time."""
    server = Server(ACL, program=program)
    try:
        with closing(HTTPConnection(server.host, HTTP_PORT, timeout=DEADLINE_SECONDS)) as connection:
            requests = prepare(connection, size)
            for _ in range(2):
                before = server.cpu_seconds()
                for request in requests:
                    request()
            return (server.cpu_seconds() - before) * 1000 / len(requests)
    finally:
        server.stop()


def main(arguments: Sequence[str] | None = None) -> None:
    parser = argparse.ArgumentParser(description="The CPU time of many binding rules, and of a shared policy.")
    parser.add_argument("--old", help="another txconsul, or consul")
    parser.add_argument("--binding-rules", type=int, nargs="*", default=[100, 1000])
    parser.add_argument("--tokens", type=int, nargs="*", default=[1, 300, 3000])
    options = parser.parse_args(arguments)
    programs = [*dict.fromkeys(["", options.old or ""])]
    print_header("request", *(program or "this checkout" for program in programs))
    for title, prepare, sizes in (
        ("a login, with {} binding rules", logins, options.binding_rules),
        ("a read, with {} tokens", reads, options.tokens),
    ):
        for size in sizes:
            print_row(title.format(size), *(f"{milliseconds(program, prepare, size):.2f} ms" for program in programs))


if __name__ == "__main__":
    main()
