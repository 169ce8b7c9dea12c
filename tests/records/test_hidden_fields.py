"""Tests for L{txconsul.records.hidden_fields}."""

import json
from random import Random

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.records.hidden_fields import credential_fields, hide, hide_change, may_have_credentials, with_credentials

ROUTER = "service-router"


def route(path, token=""):
    return {"Match": {"PathPrefix": path}} | ({"Set": {"Authorization": token}} if token else {})


def router(*routes):
    return {"Kind": ROUTER, "Name": "token-service", "Routes": list(routes)}


def undone(before, after):
    return with_credentials(ROUTER, *hide_change(ROUTER, before, after), after)


class HideTests(SynchronousTestCase):
    def test_credentials_of_entries_are_hidden(self):
        for fields in (
            {"PrivateKey": "s3cret"},
            {"Add": {"proxy-authorization": "s3cret"}},
            {"Header": [{"Name": "X-API-Key", "Regex": "s3cret"}]},
            {"AuthorizationRequest": {"HeadersToAdd": [{"key": "Cookie", "value": "s3cret"}]}},
            {"Config": {"credentials": {"user": ["s3cret"]}}},
            {"Remote": {"URI": "https://me:s3cret@idp/keys"}},
        ):
            self.assertNotIn("s3cret", json.dumps(hide("proxy-defaults", fields)))

    def test_password_of_digits_is_hidden(self):
        self.assertEqual(credential_fields("mesh", {"Config": {"password": 1234}}), ["Config.password"])

    def test_settings_with_similar_names_stay(self):
        fields = {
            "Sources": [{"Name": "token-service", "Action": "allow"}],
            "CookieConfig": {"Path": "/"},
            "Locations": [{"Cookie": {"Name": "session"}}],
            "Remove": ["Authorization"],
            "token_read_rate": 5,
            "PrivateKey": "",
        }
        self.assertEqual(hide("mesh", fields), fields)

    def test_auth_method_hides_only_its_config(self):
        self.assertEqual(credential_fields("auth-method", {"MaxTokenTTL": "1h", "Config": {"A": 1}}), ["Config"])

    def test_token_hides_its_secret(self):
        self.assertEqual(credential_fields("token", {"AccessorID": "a", "SecretID": "s"}), ["SecretID"])

    def test_path_of_a_key_file_stays(self):
        self.assertEqual(credential_fields("file-system-certificate", {"PrivateKey": "/etc/tls/web.key"}), [])

    def test_key_in_place_of_its_path_is_hidden(self):
        fields = {"PrivateKey": "-----BEGIN PRIVATE KEY----- MIIE"}
        self.assertEqual(credential_fields("file-system-certificate", fields), ["PrivateKey"])

    def test_password_is_found_anywhere_in_a_long_text(self):
        for length in (*range(1985, 2005), 150_000):
            for filling in ("a" * length, "a " * (length // 2)):
                self.assertEqual(credential_fields("policy", {"Rules": f"{filling}http://me:pw@db"}), ["Rules"])

    def test_quick_check_misses_no_credential(self):
        random, results = Random(1), set()
        names = "Name Key Value Exact Meta Config SecretID Token X-Api-Key COOKIE pa\u017fsw a b c".split()  # noqa: SIM905
        values = [*names, "", "http://me:pw@db", "<hidden>", "<hidden, new>", 7]

        def fields(depth):
            inner = [[fields(depth - 1)], fields(depth - 1)] if depth else []
            return {random.choice(names): random.choice([random.choice(values), *inner]) for _ in range(depth or 1)}

        for _ in range(2000):
            kind, one = random.choice(["mesh", "token", "auth-method", "policy"]), fields(random.randrange(3))
            is_suspect = may_have_credentials(kind, json.dumps(one, ensure_ascii=False))
            results.add((is_suspect, bool(credential_fields(kind, one))))
        self.assertEqual(results, {(False, False), (True, False), (True, True)})


class ChangeTests(SynchronousTestCase):
    def test_exchanged_credentials_are_new(self):
        before, after = router(route("/a", "1"), route("/b", "2")), router(route("/a", "2"), route("/b", "1"))
        self.assertEqual(json.dumps(hide_change(ROUTER, before, after)[1]).count("<hidden, new>"), 2)

    def test_credentials_return_after_routes_were_added_moved_and_edited(self):
        before = router(route("/a", "1"), route("/b", "2"))
        self.assertEqual(undone(before, router(route("/new"), route("/b", "2"), route("/c", "1"))), before)

    def test_added_credential_does_not_prevent_an_undo(self):
        before = router(route("/a", "1"))
        self.assertEqual(undone(before, router(route("/new", "2"), route("/a", "1"))), before)

    def test_replaced_or_removed_credential_does_not_return(self):
        for after in (router(route("/a", "2")), router(route("/a")), None):
            self.assertIsNone(undone(router(route("/a", "1")), after))

    def test_credential_that_the_server_hides_does_not_return(self):
        method = {"Config": {"OIDCClientSecret": "s"}}
        hidden = hide_change("auth-method", method, method)
        self.assertIsNone(with_credentials("auth-method", *hidden, {"Config": {"OIDCClientSecret": "<hidden>"}}))

    @slow
    def test_no_credential_returns_to_a_wrong_place(self):
        random = Random(1)
        results = set()
        for _ in range(500):
            before, after = (
                router(*(route(random.choice("ab"), random.choice(["", "1", "2"])) for _ in range(random.randrange(4))))
                for _ in range(2)
            )
            self.assertIn(undone(before, after), (before, None))
            results.add(undone(before, after) is None)
        self.assertEqual(results, {True, False})


class LongTextTests(SynchronousTestCase):
    """A text with an C{@} is searched for the password of a URL."""

    def is_hidden(self, text):
        return hide(ROUTER, {"Meta": {"note": text}})["Meta"]["note"] != text

    def test_mailAddress(self):
        """A mail address is no credential, also beside a URL."""
        self.assertFalse(self.is_hidden("ann@example.com, https://example.com/"))

    def test_veryLongWord(self):
        """A word that is too long to be searched is hidden if it may be a URL."""
        word = "a" * 110_000 + "@"
        self.assertEqual([self.is_hidden(word), self.is_hidden(f"https://{word}")], [False, True])


class CertificateFileTests(SynchronousTestCase):
    def test_noKey(self):
        """A certificate entry without the path of a key is shown as it is."""
        self.assertEqual(hide("file-system-certificate", {"Name": "a"}), {"Name": "a"})
