"""The policies of a token."""

from twisted.trial.unittest import SynchronousTestCase

from txconsul.acl.authorizer import authorizer
from txconsul.acl.token_policies import policies_of, synthetic_policy
from txconsul.records.acl.objects import (
    ACLLink,
    ACLNodeIdentity,
    ACLPolicy,
    ACLRole,
    ACLServiceIdentity,
    ACLTemplatedPolicy,
    ACLTemplatedPolicyVariables,
    ACLToken,
)

POLICIES = {id: ACLPolicy(id=id, name=id) for id in ("p", "q")} | {"far": ACLPolicy(id="far", datacenters=("dc2",))}


def templated(template: str, name: str | None = None, *datacenters: str) -> ACLTemplatedPolicy:
    """Return a templated policy."""
    variables = None if name is None else ACLTemplatedPolicyVariables(name=name)
    return ACLTemplatedPolicy(
        template_name=f"builtin/{template}", template_variables=variables, datacenters=datacenters or None
    )


class GrantedTests(SynchronousTestCase):
    """Own policies, those of roles, and identities."""

    def rules(self, token: ACLToken, **roles: ACLRole) -> list[str]:
        """Return the rules of the policies that apply in dc1, or their ids if they have none."""
        return [one.rules or one.id for one in policies_of(token, roles.get, POLICIES.get, "dc1")]

    def test_links(self) -> None:
        """
        A token gets its own policies and those of its roles, each once. Missing policies, missing roles and policies
        for other datacenters are ignored.
        """
        token = ACLToken(policies=(ACLLink(id="q"), ACLLink(id="far"), ACLLink(id="gone")), roles=(ACLLink(id="r"),))
        self.assertEqual(self.rules(token, r=ACLRole(policies=(ACLLink(id="p"), ACLLink(id="q")))), ["p", "q"])
        self.assertEqual(self.rules(token), ["q"])

    def test_identities(self) -> None:
        """
        A service identity allows writing the service and its sidecar proxy, and a node identity allows writing the
        node. Identities for other datacenters allow no writes. All services and nodes are readable.
        """
        token = ACLToken(
            service_identities=(
                ACLServiceIdentity(service_name="web"),
                ACLServiceIdentity(service_name="db", datacenters=("dc2",)),
            ),
            node_identities=(
                ACLNodeIdentity(node_name="n1", datacenter="dc1"),
                ACLNodeIdentity(node_name="n2", datacenter="dc2"),
            ),
        )
        who = authorizer(policies_of(token, {}.get, {}.get, "dc1"), default=False)
        allowed = [name for name in ("web", "web-sidecar-proxy", "db", "webs") if who.may("write", "service", name)]
        self.assertEqual(allowed, ["web", "web-sidecar-proxy"])
        self.assertEqual([who.may("write", "node", name) for name in ("n1", "n2")], [True, False])
        self.assertTrue(who.may("read", "service", "any") and who.may("read", "node", "any"))

    def test_templates(self) -> None:
        """
        A template that a token lists twice gives its rules once. If the two entries differ in their datacenters, only
        the first entry decides whether the rules apply.
        """
        token = ACLToken(templated_policies=(templated("dns"), templated("node", "n"), templated("node", "n", "dc1")))
        dns, node = self.rules(token)
        self.assertIn('query_prefix "" {', dns)
        self.assertIn('node "n" {', node)
        self.assertEqual(
            self.rules(ACLToken(templated_policies=(templated("node", "n", "dc2"), templated("node", "n")))), []
        )

    def test_madeInVain(self) -> None:
        """A missing template, or one without its variable, gives no policy."""
        self.assertIsNone(synthetic_policy(templated("none")))
        self.assertIsNone(synthetic_policy(templated("service")))

    def test_names(self) -> None:
        """
        The ID of a policy from a template is its rules in hexadecimal plus a fixed suffix, and its name is
        C{synthetic-policy-} plus the ID, as in Consul.
        """
        made = synthetic_policy(templated("dns"))
        assert made is not None
        self.assertEqual(made.name, f"synthetic-policy-{made.id}")
        self.assertTrue(made.id.endswith("6c62272e07bb014262b821756295c58d"))
        self.assertEqual(bytes.fromhex(made.id)[:-16].decode(), made.rules)
