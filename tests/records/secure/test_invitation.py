"""The line of an invitation."""

from twisted.trial.unittest import SynchronousTestCase

from txconsul.records.secure.invitation import BadInvitation, Invitation, node_name_problem, parse_invitation

INVITATION = Invitation(
    role="server", datacenter="dc1", domain="consul", addresses=("[fd00::1]:8300",), fingerprint="ab", secret="hush"
)
LINE = INVITATION.line()


class InvitationLineTests(SynchronousTestCase):
    def refusal(self, text):
        message = str(self.assertRaises(BadInvitation, parse_invitation, text))
        self.assertNotIn(LINE[20:30], message)
        return message

    def test_plain(self):
        """
        An invitation's line has only letters, digits, dots, hyphens and underscores, so it needs no quoting. The
        invitation's C{repr} does not show its secret.
        """
        self.assertRegex(LINE, r"\A[a-z][A-Za-z0-9._-]+\Z")
        self.assertNotIn("hush", repr(INVITATION))

    def test_asPeopleSaveIt(self):
        """
        An invitation is parsed despite quotes, surrounding whitespace or a line break in it, in UTF-8 with or without a
        byte order mark, and in UTF-16.
        """
        for text in (LINE, f"{LINE}\r\n", f' "{LINE}"\n', f"'{LINE}'", f"{LINE[:40]}\n  {LINE[40:]}"):
            for encoding in ("utf-8", "utf-8-sig", "utf-16"):
                self.assertEqual(parse_invitation(text.encode(encoding)), INVITATION)

    def test_cutOffOrChanged(self):
        """An invitation that is cut off or changed anywhere after its prefix is refused with an error that says so."""
        for end in range(len("txconsul1"), len(LINE)):
            self.assertIn("cut off", self.refusal(LINE[:end]))
        for position in range(len("txconsul1."), len(LINE)):
            self.assertIn("changed", self.refusal(f"{LINE[:position]}é{LINE[position + 1 :]}"))
        self.assertIn("changed", self.refusal(LINE.replace(".server.", ".client.")))

    def test_otherTexts(self):
        """
        Text that is empty, is no invitation, has several, is of a later release or is incomplete is refused with that
        cause.
        """
        for text, cause in (
            (" \n", "empty"),
            (b"\xff\x00", "not an invitation"),
            (f"Error: {LINE}", "not an invitation"),
            (f"{LINE}\n{LINE}", "several"),
            (LINE.replace("txconsul1", "txconsul2"), "later release"),
            (Invitation(role="server").line(), "incomplete"),
        ):
            self.assertIn(cause, self.refusal(text))

    def test_nodeNames(self):
        """
        A node name may have up to 128 ASCII letters, digits, hyphens, underscores and inner single dots. Other names
        are reported as a problem.
        """
        for name in ("a", "Web-1.example.com", "a_b", "x" * 128):
            self.assertEqual(node_name_problem(name), "")
        for name in ("", "*", 'a" {} acl = "write', "a/b", "a b", "a\n", "a..b", ".a", "é", "x" * 129):
            self.assertIn("node name", node_name_problem(name))
