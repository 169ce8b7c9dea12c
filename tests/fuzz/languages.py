"""Targets for the texts that users write: JSON, HCL, filters, ACL rules and invitations."""

import json
from base64 import urlsafe_b64encode
from collections.abc import Iterator
from contextlib import suppress

from msgspec.structs import replace

from tests.fuzz.samples import filled, server
from tests.fuzz.target import Target, choice_and_rest, words_of
from tests.records.filter_rows import EMPTY, FULL, Row
from txconsul.acl import rules
from txconsul.acl.authorizer import PolicyAuthorizer
from txconsul.acl.ignored_restrictions import ignored_restrictions
from txconsul.acl.resource_types import CLUSTER_WIDE, KINDS
from txconsul.acl.rule_parser import parse_simple_rules
from txconsul.acl.rule_warnings import warnings_for_rules
from txconsul.api.http.mesh.config_entries import decode_entry
from txconsul.basics.steps import finish
from txconsul.errors import BadRequest, InvalidRequest
from txconsul.language.bexpr_grammar import BadExpression
from txconsul.language.hcl.key_line_numbers import KeyLines
from txconsul.language.hcl.scanner import HCLError
from txconsul.language.hcl.values import parse
from txconsul.language.regexp.matching import TooCostly
from txconsul.records.acl.objects import ACLToken
from txconsul.records.catalog.nodes import RegisterRequest
from txconsul.records.catalog.prepared_queries import PreparedQuery
from txconsul.records.catalog.services import ServiceDefinition
from txconsul.records.codec import gomsgpack
from txconsul.records.codec import json as json_codec
from txconsul.records.config_entry.kinds import KINDS as KINDS_OF_ENTRIES
from txconsul.records.filter import compile_filter
from txconsul.records.kv.sessions import Session
from txconsul.records.mesh.ca import CAConfiguration
from txconsul.records.mesh.intentions import Intention
from txconsul.records.secure import invitation
from txconsul.records.secure.cluster import encode
from txconsul.records.secure.invitation import BadInvitation, Invitation, parse_invitation


def _text(data: bytes) -> str:
    return data.decode("utf-8", "surrogateescape")


#: The largest records that the HTTP API reads.
_RECORDS = (RegisterRequest, ServiceDefinition, ACLToken, PreparedQuery, Intention, Session, CAConfiguration)


def _read_json(data: bytes) -> None:
    """Read a record or a config entry from the body of a request."""
    number, body = choice_and_rest(data, len(_RECORDS) + 1)
    if number == len(_RECORDS):
        record = finish(decode_entry(body))
    else:
        record = json_codec.decode(_RECORDS[number], body, strict=len(body) % 4 == 0)
    json_codec.encode(record)
    gomsgpack.encode(record)


def _json_seeds() -> Iterator[bytes]:
    for number, record in enumerate(_RECORDS):
        yield bytes([number]) + json_codec.encode(filled(record))
    empty = [replace(filled(record), kind=kind) for kind, record in KINDS_OF_ENTRIES.items() if kind != "mesh"]
    for entry in (*server().store.tables.config_entries.rows.values(), *empty):
        yield bytes([len(_RECORDS)]) + json_codec.encode(entry)


_HCL_WORDS = words_of(
    r'true false null <<A <<-A ${ /* */ // \u00e9 \ud800 \U0010ffff \x41 \101 0x 1e9 "a" a{ a=[ {"a":'
)


def _read_hcl(data: bytes) -> None:
    text = _text(data)
    values = parse(text, warn=len)
    lines = KeyLines(text)
    for key in list(values)[:3]:
        lines.line(key)
        lines.line(f"{key}[0].a")


def _hcl_seeds() -> list[bytes]:
    return [
        b'server = true\nbootstrap_expect = 3\nretry_join = ["a", "b",]\nports { http = -1, dns = 0x35 }\n',
        b'service "web" "v1" { port = 80 }\nservice "db" { checks = [{ ttl = "1m" }, { a = [[1.5e3], []] }] }\n',
        b'# a\n// b\n/* c */ a = "\\u00e9\\n\\x41\\101 ${b({})}"\n"b" = 017\n',
        b"a = <<END\n one\nEND\nb = <<-END\n  two\n  END\n",
        b'a = 1\na = "2"\nb = "x"\nb = 3\nc = 1.0\nc = 2\nd { }\nd = [{ a = 1 }]\ne "f" { }\nE "g" { }\n',
        b'{"server": true, "ports": {"http": 1}, "a": [{"a": null}, 1.5, "\\u00e9"]}',
    ]


def _read_filter(data: bytes) -> None:
    compile_filter(_text(data), Row).select([FULL, EMPTY])


def _filter_seeds() -> list[bytes]:
    return [
        b'Name == web and not (Port != 80 or "blue" in Tags) and Key == `a/b`',
        b'Meta["os.name"] != a or Tags is not empty or Addresses.lan.Port == 8001 or Lists.X contains "\\u00e9\\x41"',
        b"Share == 0.5 and On == true and Big != 18446744073709551615 and 81 not in Ports and Weights.Passing == -4",
        b"Checks.Status == passing and a in Checks.Tags and Raw is empty",
        rb"Name matches `^(w|[a-f\d[:alpha:]])+.{1,3}?\b$` or Meta.zone not matches `(?i)(?P<n>\pL\x{41})*\Q.\E\z`",
        rb"Key matches `(?s:[^\W\P{Lu}-]|\A\101){2,}`",
    ]


def _read_rules(data: bytes) -> None:
    text = _text(data)
    warnings_for_rules(text)
    if (simple := parse_simple_rules(text)) is not None:
        try:
            full = rules._parse_policy(text, is_new=True)
        except InvalidRequest as error:
            raise AssertionError("only the fast parser accepts the rules") from error
        assert simple == full, "the two parsers differ"
    new = None
    with suppress(InvalidRequest):
        new = rules.read_rules(text)
    try:
        stored = rules.read_stored(text)
    except InvalidRequest:
        assert new is None, "rules that were accepted cannot be read again"
        raise
    assert new in (None, stored), "the rules change when they are stored"
    PolicyAuthorizer([stored], default=False)
    list(ignored_restrictions(text, stored, default=True))


def _rule_seeds() -> list[bytes]:
    in_json = {"key_prefix": {"a/": {"policy": "list"}}, "service": {"web": {"policy": "write"}}, "operator": "read"}
    return [
        b'key_prefix "a/" { policy = "list" } # a\nservice "a" { policy = "write" intentions = "deny" }\nacl = "read"',
        b'node { "a" { policy = "read" } b = { policy = "DENY" } }\nmesh = "write"\nmesh = "deny"\n',
        b'key_prefx "a" { policy = "deny" }\nnamespace "a" { key "b" "c" { policy = "deny", x = [1, {}] } }',
        b'identity "a" { policy = <<A\nread\nA\n}\nagent "\\u00e9${a}" { policy = "read" }',
        json.dumps(in_json).encode(),
        b'{"node": [{"a": [{"policy": "read"}]}], "service": {"a": {"policy": "read", "intentions": "deny"}}} deny',
        b'{"key": {"a": {"policy": "deny",}, "b": {"policy": "read"}} "acl": "read", "x": [1.5e3, true]',
    ]


def _read_invitation(data: bytes) -> None:
    """Read a line, or data to which the checksum of a line is added."""
    is_raw, line = choice_and_rest(data, 2)
    if not is_raw:
        body = f"txconsul1.client.{urlsafe_b64encode(line).decode().rstrip('=')}"
        line = f"{body}.{invitation._checksum(body)}".encode()
    found = parse_invitation(line)
    assert parse_invitation(found.line()) == found, "the round trip changes the invitation"


def _invitation_seeds() -> list[bytes]:
    one = Invitation(
        addresses=("10.0.0.1:8300",), datacenter="dc1", domain="consul", fingerprint="ab", role="client", secret="s"
    )
    return [b"\0" + encode(one), b"\1" + one.line().encode(), b"\1" + f'"{one.line()}"\r\n'.encode("utf-16")]


_HCL = ("language/hcl/scanner.py", "language/hcl/tree.py")
TARGETS = {
    "json": Target(
        _read_json,
        _json_seeds,
        ("records/codec/json.py", "records/codec/config_entry.py", "records/weak_decode.py"),
        (BadRequest,),
        words_of(
            r'null true -1 1e999 1.5 18446744073709551616 [] {} [null] [{}] "\ud800" "10s" "2006-01-02T15:04:05Z"'
        ),
    ),
    "hcl": Target(
        _read_hcl,
        _hcl_seeds,
        (*_HCL, "language/hcl/values.py", "language/hcl/key_line_numbers.py"),
        (HCLError,),
        _HCL_WORDS,
    ),
    "filter": Target(
        _read_filter,
        _filter_seeds,
        ("language/bexpr_grammar.py", "records/filter.py", "language/regexp/[smp]*.py"),
        (BadExpression, TooCostly),
        words_of(r"and or not in is empty contains matches == != Anything At CreateIndex (?: (?U) {1000} \p{ [[: \C"),
    ),
    "acl-rules": Target(
        _read_rules,
        _rule_seeds,
        (*_HCL, "language/hcl/loose_json.py", "acl/rules.py", "acl/rule_[pw]*.py", "acl/ignored_*.py"),
        (InvalidRequest,),
        (*_HCL_WORDS, *words_of(" ".join((*KINDS, *CLUSTER_WIDE, "policy intentions deny read list write")))),
    ),
    "invitation": Target(_read_invitation, _invitation_seeds, ("records/secure/invitation.py",), (BadInvitation,)),
}
