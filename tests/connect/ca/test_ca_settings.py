"""The settings of a CA. Its errors are tested with the agent's configuration."""

import contextlib
from typing import Any

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from txconsul.connect.ca.ca_settings import PROVIDERS, AuthoritySettings, BadCASettings, settings_for
from txconsul.connect.ca.signing import new_key
from txconsul.errors import InvalidRequest
from txconsul.language.duration import HOUR


class SettingsTests(SynchronousTestCase):
    """L{AuthoritySettings}."""

    def test_read(self) -> None:
        """Names ignore case, numbers may be texts, and unknown keys are ignored."""
        given = {
            "leafcertttl": "36h",
            "PrivateKeyBits": "384",
            "CSRMaxPerSecond": 2.5,
            "Colour": "blue",
            "RootCert": None,
        }
        expected = AuthoritySettings(leaf_cert_ttl=36 * HOUR, private_key_bits=384, csr_max_per_second=2.5)
        self.assertEqual(AuthoritySettings.read(given), expected)
        self.assertEqual(AuthoritySettings.read(None), AuthoritySettings())

    def test_allProblems(self) -> None:
        """All invalid values are reported."""
        error = self.assertRaises(BadCASettings, settings_for, "consul", {"LeafCertTTL": "soon", "PrivateKeyBits": "x"})
        self.assertIn("2 error(s)", str(error))
        self.assertIn("'LeafCertTTL': time: invalid duration", str(error))
        self.assertIn("'PrivateKeyBits'", str(error))

    def test_noLimit(self) -> None:
        """A rate that is not finite is no limit."""
        for rate in ("inf", "NaN"):
            self.assertEqual(AuthoritySettings.read({"CSRMaxPerSecond": rate}).csr_max_per_second, 0)

    def test_skipValidate(self) -> None:
        """
        C{SkipValidate} lifts the limits of lifetimes and keys. Certificates still need a lifetime, and new keys a safe
        size.
        """
        loose = {"LeafCertTTL": "1m", "IntermediateCertTTL": "2m", "PrivateKeyType": "EC"}
        self.assertRaises(BadCASettings, settings_for, "consul", loose)
        settings = settings_for("consul", {**loose, "SkipValidate": True})
        self.assertEqual(new_key(settings.private_key_type, settings.private_key_bits, bytes)[0].key_size, 256)
        self.assertRaises(BadCASettings, settings_for, "consul", {"LeafCertTTL": 0, "SkipValidate": True})
        for kind, bits in (("rsa", 1024), ("rsa", 8193), ("ec", 255), ("dsa", 256)):
            self.assertIn("cannot create a key", str(self.assertRaises(InvalidRequest, new_key, kind, bits, bytes)))

    @given(
        st.sampled_from(PROVIDERS),
        st.dictionaries(
            st.sampled_from(["LeafCertTTL", "RootCertTTL", "PrivateKeyType", "PrivateKeyBits", "CSRMaxPerSecond"]),
            st.none() | st.booleans() | st.integers() | st.floats() | st.text() | st.lists(st.integers()),
        ),
    )
    def test_anyValues(self, provider: str, given: dict[str, Any]) -> None:
        """Reading arbitrary values as CA settings raises no other error than L{BadCASettings}."""
        with contextlib.suppress(BadCASettings):
            settings_for(provider, given)
