"""Envoy's resources for C{jwt-provider} entries. L{tests.connect.rbac.test_policies} has the decisions."""

from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from tests.features.envoy.resources.jwt_providers import remote, trusting
from tests.features.envoy.resources.snapshots import configuration, found, generated, known
from txconsul.connect.proxies.envoy_protobuf import CLUSTER, FILTER, LISTENER
from txconsul.features.envoy.resources.kinds.sidecar import Sidecar
from txconsul.language.duration import SECOND
from txconsul.records.config_entry import jwt_provider as records
from txconsul.records.config_entry.intentions import (
    IntentionJWTClaimVerification,
    IntentionJWTProvider,
    IntentionJWTRequirement,
)
from txconsul.records.mesh.intentions import Intention


def sidecar(entry: records.JWTProviderConfigEntry | None, *claims: IntentionJWTClaimVerification) -> Sidecar:
    """Return a sidecar that allows one service with a token."""
    jwt = IntentionJWTRequirement(providers=(IntentionJWTProvider(name="login", verify_claims=claims),))
    intention = Intention(source_name="shop", action="allow", jwt=jwt)
    return replace(known(intentions=(intention,), config={"protocol": "http"}), jwt_providers={"login": entry})


class ProviderTests(SynchronousTestCase):
    """One provider."""

    def test_durations(self) -> None:
        """The durations of a JWT provider keep their units and fractions."""
        there = generated(sidecar(remote(request_timeout_ms=500, cache_duration=3600 * SECOND)))
        (keys,) = found(there[LISTENER], "remote_jwks")
        self.assertEqual((keys["http_uri"]["timeout"], keys["cache_duration"]), ("0.500000000s", "3600s"))

    def test_cluster(self) -> None:
        """
        The cluster for a JWT provider's HTTPS URL resolves the host by DNS, uses port 443, sends the host as SNI and
        verifies it in the certificate.
        """
        ca = records.JWKSTLSCertTrustedCA(inline_bytes=b"CA")
        snapshot = sidecar(remote("https://keys.example/jwks", use_sni=True, jwks_cluster=trusting(trusted_ca=ca)))
        cluster = generated(snapshot)[CLUSTER]["jwks_cluster_login"]
        self.assertEqual(
            [cluster["type"], *(found(cluster, key) for key in ("port_value", "sni", "exact"))],
            ["STRICT_DNS", [443], ["keys.example"], ["keys.example"]],
        )
        self.assertEqual(configuration(snapshot).missing, [])

    def test_addressIsNoServerName(self) -> None:
        """An IP address is verified in the certificate, but not sent as SNI, which allows only names."""
        trust = trusting(trusted_ca=records.JWKSTLSCertTrustedCA(inline_bytes=b"CA"))
        clusters = generated(sidecar(remote("https://192.0.2.1/", use_sni=True, jwks_cluster=trust)))[CLUSTER]
        self.assertEqual([found(clusters["jwks_cluster_login"], key) for key in ("sni", "exact")], [[], ["192.0.2.1"]])

    def test_unusable(self) -> None:
        """
        If a JWT provider is unknown, missing or invalid, it is left out, the intention that needs it matches no
        request, and the reason is reported.
        """
        plugin = trusting(ca_certificate_provider_instance=records.JWKSTLSCertProviderInstance())
        for entry, reason in (
            (None, "not known yet"),
            (records.JWTProviderConfigEntry(), "does not exist"),
            (remote("/jwks"), "URI must be"),
            (remote("https://keys.example/", jwks_cluster=plugin), "CaCertificateProviderInstance"),
            (remote("https://keys.example/"), "no CA certificates"),
            (replace(remote(), forwarding=records.JWTForwardingConfig(header_name="a\n")), "line break"),
        ):
            there = generated(sidecar(entry))
            self.assertEqual((found(there, "providers"), found(there[FILTER], "not_id")), ([], [{"any": True}]))
            self.assertIn(reason, configuration(sidecar(entry)).problems[0])

    def test_invalidClaim(self) -> None:
        """An intention whose JWT claim has an empty key in its path allows no caller, and this is reported."""
        snapshot = sidecar(remote(), IntentionJWTClaimVerification(path=("",), value="x"))
        self.assertEqual(found(generated(snapshot)[FILTER], "principals"), [])
        self.assertIn("denies everything: VerifyClaims", configuration(snapshot).problems[0])

    def test_forgedClaims(self) -> None:
        """A caller's own header with the claims of an unusable provider is removed."""
        entry = replace(remote("/jwks"), forwarding=records.JWTForwardingConfig(header_name="x-claims"))
        self.assertEqual(found(generated(sidecar(entry))[LISTENER], "request_mutations"), [[{"remove": "x-claims"}]])

    def test_noHeaderToRemove(self) -> None:
        """No filter removes the header of a usable provider, or one that Envoy refuses to change."""
        for entry, header in ((remote(), "x-claims"), (remote("/jwks"), "host")):
            snapshot = sidecar(replace(entry, forwarding=records.JWTForwardingConfig(header_name=header)))
            self.assertNotIn("header_mutation", str(generated(snapshot)[LISTENER]))

    def test_denialReported(self) -> None:
        """A provider is reported as unusable only for a service that uses HTTP."""
        http = sidecar(remote("/jwks"))
        tcp = replace(http, proxy=known().proxy)
        self.assertEqual([len(configuration(snapshot).denied) for snapshot in (http, tcp)], [1, 0])
