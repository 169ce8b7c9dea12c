"""Which tokens count as having C{acl:write}."""

from twisted.trial.unittest import SynchronousTestCase

from tests.door.guarded import an_id
from txconsul.api.methods.acl.acl_writers import ACLWriters
from txconsul.records.acl.objects import ACLLink, ACLPolicy, ACLToken
from txconsul.state.db.uuid_keys import digits

WRITE, DENY = {"rules": 'acl = "write"'}, {"rules": 'acl = "deny"'}


def is_writer(*policies, datacenter=""):
    """Return whether a token counts whose policies have these fields: in one datacenter, or by default in any."""
    stored = [ACLPolicy(id=an_id(number), **fields) for number, fields in enumerate(policies, 1)]
    token = ACLToken(policies=tuple(ACLLink(id=policy.id) for policy in stored))
    writers = ACLWriters({}, {digits(policy.id): policy for policy in stored})
    return writers.writes_in(datacenter, token) if datacenter else token in writers


class WriterTests(SynchronousTestCase):
    def test_verbs(self):
        """Only the rule C{write} makes a token count."""
        self.assertEqual([is_writer(WRITE), is_writer({"rules": 'acl = "read"'})], [True, False])

    def test_denied(self):
        """A token does not count if another of its policies denies C{acl}."""
        self.assertFalse(is_writer(WRITE, DENY))

    def test_deniedInOneDatacenter(self):
        """A token counts if C{acl} is denied only in some datacenters."""
        self.assertTrue(is_writer(WRITE, DENY | {"datacenters": ("dc2",)}))

    def test_certainDatacenter(self):
        """For a certain datacenter, only the policies that apply there count."""
        in_dc2 = {"datacenters": ("dc2",)}
        for policies, expected in (([WRITE | in_dc2], [False, True]), ([WRITE, DENY | in_dc2], [True, False])):
            self.assertEqual([is_writer(*policies, datacenter=name) for name in ("dc1", "dc2")], expected)

    def test_escapedName(self):
        """A rule counts if its name is written with an escape."""
        self.assertTrue(is_writer({"rules": r'{"\u0061cl": "write"}'}))
