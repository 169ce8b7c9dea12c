"""The settings of a CA. Its errors are tested with the agent's configuration."""

from __future__ import annotations

import contextlib
from typing import Any

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from txconsul.connect.ca_settings import PROVIDERS, AuthoritySettings, BadCASettings, settings_for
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
        for name in ("PrivateKeyBits", "CSRMaxPerSecond"):
            error = self.assertRaises(BadCASettings, settings_for, "consul", {name: "inf"})
            self.assertIn(f"'{name}': inf is not a finite number", str(error))

    @given(
        st.sampled_from(PROVIDERS),
        st.dictionaries(
            st.sampled_from(["LeafCertTTL", "RootCertTTL", "PrivateKeyType", "PrivateKeyBits", "CSRMaxPerSecond"]),
            st.none() | st.booleans() | st.integers() | st.floats() | st.text() | st.lists(st.integers()),
        ),
    )
    def test_anyValues(self, provider: str, given: dict[str, Any]) -> None:
        """Any values raise only the declared exception."""
        with contextlib.suppress(BadCASettings):
            settings_for(provider, given)
