"""JWT providers: valid and refused entries. The texts are Consul's."""

from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.records.config_entry.judging import problem, stored

LOCAL = {"Local": {"Filename": "/keys"}}


def remote(**more: Any) -> dict[str, Any]:
    """Return remote keys."""
    return {"Remote": {"URI": "https://keys.example"} | more}


def trusting(**certificates: Any) -> dict[str, Any]:
    """Return remote keys from a server with a certificate."""
    return remote(JWKSCluster={"TLSCertificates": certificates})


class JWTProviderTests(SynchronousTestCase):
    """C{jwt-provider}."""

    def test_keys(self) -> None:
        """
        A JWT provider needs exactly one valid key set, local or remote. Each invalid one is refused with its exact
        error text.
        """
        one_of = "must specify exactly one of"
        for keys, text in (
            (None, "JSONWebKeySet is required"),
            ({}, f"{one_of} Local or Remote JSON Web key set"),
            (LOCAL | remote(), f"{one_of} Local or Remote JSON Web key set"),
            ({"Local": {}}, f"{one_of} String or filename for local keyset"),
            ({"Local": {"JWKS": "*"}}, "JWKS must be valid base64 encoded string"),
            ({"Remote": {}}, "Remote JWKS URI is required"),
            (remote(URI="a"), 'Remote JWKS URI is invalid: parse "a": invalid URI for request, uri: a'),
            (
                remote(RetryPolicy={"RetryPolicyBackOff": {"BaseInterval": "2s", "MaxInterval": "1s"}}),
                "retry policy backoff's MaxInterval should be greater or equal to BaseInterval",
            ),
            (remote(JWKSCluster={"DiscoveryType": "DNS"}), 'unsupported jwks cluster discovery type: "DNS"'),
            (trusting(), f"{one_of}: CaCertificateProviderInstance or TrustedCA for JKWS' TLSCertificates"),
            (
                trusting(TrustedCA={"Filename": "a", "InlineBytes": "b"}),
                f"{one_of}: Filename, EnvironmentVariable, InlineString or InlineBytes for JWKS' TrustedCA",
            ),
            (trusting(TrustedCA={"InlineString": "a"}), ""),
            (trusting(CaCertificateProviderInstance={}), ""),
            (remote(JWKSCluster={}), ""),
            ({"Local": {"JWKS": "e30="}}, ""),
        ):
            self.assertEqual(problem("jwt-provider", JSONWebKeySet=keys), text)

    def test_tokens(self) -> None:
        """
        Each token location of a JWT provider must be exactly one of header, query parameter and cookie, and all invalid
        locations are reported together. Forwarding needs a header name, and the provider needs a name.
        """
        locations = [{}, {"Header": {}}, {"Cookie": {"Name": "a"}}, {"QueryParam": {}, "Cookie": {}}]
        self.assertEqual(
            problem("jwt-provider", JSONWebKeySet=LOCAL, Locations=locations),
            "3 errors occurred:\n"
            "\t* must set exactly one of: JWT location header, query param or cookie\n"
            "\t* JWT location header name must be specified\n"
            "\t* must set exactly one of: JWT location header, query param or cookie\n\n",
        )
        self.assertEqual(
            problem("jwt-provider", JSONWebKeySet=LOCAL, Forwarding={}), "Header name required for forwarding config"
        )
        self.assertEqual(problem("jwt-provider", JSONWebKeySet=LOCAL, Name=""), "Name is required")

    def test_filledIn(self) -> None:
        """The default clock skew is half a minute."""
        self.assertEqual(stored("jwt-provider")["ClockSkewSeconds"], 30)
        self.assertEqual(stored("jwt-provider", ClockSkewSeconds=1)["ClockSkewSeconds"], 1)
