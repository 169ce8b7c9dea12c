"""
The parts of signing a leaf certificate that are the same for all providers: the rate limit, the chain, the response.

Source: Consul's documentation of its certificate authority.
"""

from __future__ import annotations

import re

from twisted.internet.interfaces import IReactorTime
from twisted.internet.task import deferLater

from txconsul.connect.certificate_parsing import hex_text, nanoseconds, read_certificate
from txconsul.connect.leaf_signing_requests import LeafSubject
from txconsul.connect.spiffe import AgentID, GatewayID, ServiceID
from txconsul.endpoints.mesh.ca import SigningTooOften
from txconsul.errors import InvalidRequest
from txconsul.language.duration import SECOND
from txconsul.language.go.time import format_time, pack_time, unpack_time
from txconsul.leader.mesh.root_records import intermediate_of
from txconsul.records.mesh.ca import CARoot
from txconsul.records.mesh.certificate_requests import IssuedCert

#: The longest time in seconds that a request waits because of the signing rate limit.
TURN_SECONDS_MAX = 0.5
_CERTIFICATE = re.compile("-----BEGIN CERTIFICATE-----[^-]*-----END CERTIFICATE-----")


class SigningRateLimit:
    """Spreads signatures evenly over time."""

    def __init__(self, clock: IReactorTime) -> None:
        self._clock = clock
        self._next_turn = 0.0

    async def wait(self, rate: float) -> None:
        """
        Wait until a certificate may be signed.

        @param rate: certificates per second; 0 for no limit.
        @raise SigningTooOften: the wait would be too long.
        """
        if rate <= 0:
            return
        now = self._clock.seconds()
        turn = max(now, self._next_turn)
        if turn > now + TURN_SECONDS_MAX:
            raise SigningTooOften()
        self._next_turn = turn + 1 / rate
        if turn > now:
            await deferLater(self._clock, turn - now)


def check_not_expired(root: CARoot, now: float) -> None:
    """@raise InvalidRequest: the root has expired, or its intermediate certificate. @param now: seconds since 1970."""
    ends = {"root": root.not_after}
    if (intermediate := intermediate_of(root)) is not None:
        ends["intermediate"] = pack_time(nanoseconds(intermediate.not_valid_after_utc))
    for kind, until in ends.items():
        if unpack_time(until) < now * SECOND:
            raise InvalidRequest(f"{kind} expired: certificate expired, expiration date: {format_time(until)}")


def with_chain(pem: str, root: CARoot) -> str:
    """Return a certificate with its intermediate certificates."""
    # An intermediate certificate from Consul with Vault is a bundle, which has its issuer, too.
    for certificate in _CERTIFICATE.findall("\n".join(root.intermediate_certs or ())):
        if certificate not in pem:
            pem += f"{certificate}\n"
    return pem


def issued_certificate(pem: str, subject: LeafSubject, index: int) -> IssuedCert:
    """Return the description of a new certificate."""
    certificate, id = read_certificate(pem), subject.id
    uri = str(id)
    if isinstance(id, ServiceID):
        subject_fields = {"service": id.service, "service_uri": uri}
    elif isinstance(id, AgentID):
        subject_fields = {"agent": id.node, "agent_uri": uri}
    elif isinstance(id, GatewayID):
        subject_fields = {"kind": "mesh-gateway", "kind_uri": uri}
    else:
        subject_fields = {"server_uri": uri}
    number = certificate.serial_number
    return IssuedCert(
        cert_pem=pem,
        create_index=index,
        modify_index=index,
        serial_number=hex_text(number.to_bytes((number.bit_length() + 7) // 8, "big")),
        valid_after=pack_time(nanoseconds(certificate.not_valid_before_utc)),
        valid_before=pack_time(nanoseconds(certificate.not_valid_after_utc)),
        **subject_fields,
    )
