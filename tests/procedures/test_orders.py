"""Steps of the manual's procedures that are swapped, repeated, or started before the last has finished."""

from collections.abc import Sequence

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.procedures import manual
from tests.procedures.orders import Procedure, orders, problems


@slow
class OrderTests(SynchronousTestCase):
    """Each order has the manual's result, after refusals that name the missing step. No data or protection is lost."""

    def check(self, procedure: Procedure, documented: Sequence[str] = ()) -> None:
        """Run a procedure in all orders. Only those problems may occur of which the manual warns."""
        found = [f"{name}: {one}" for name, order in orders(procedure.steps) for one in problems(procedure, order)]
        self.assertEqual([problem for problem in found if problem not in documented], [])

    def test_acls(self) -> None:
        """An agent registers with its token in each order of setting up ACLs."""
        self.check(manual.ACLS)

    def test_secondary(self) -> None:
        """A new secondary gets the primary's intention in each order, and is not called ready before that."""
        self.check(manual.SECONDARY)

    def test_restore(self) -> None:
        """New servers get the keys of a snapshot in each order of their starts and the restore."""
        self.check(manual.RESTORE)

    def test_apiGateway(self) -> None:
        """A route is bound in each order of writing it, its gateway and the protocols of its services."""
        self.check(manual.API_GATEWAY)

    def test_jwtIntention(self) -> None:
        """An intention with a JWT provider is stored in each order, and never allows a plain connection."""
        self.check(manual.JWT_INTENTION)

    def test_login(self) -> None:
        """
        A login gets its role in each order. One gap is known: a rule that excludes a team admits it until the claim is
        mapped. The write only warns of that; see "Claims without a mapping" in C{docs/acl.md}.
        """
        unmapped = ("claim mapping before method", "claim mapping during method", "rule before claim mapping")
        self.check(manual.LOGIN, [f"{order}: data is lost or access is open after rule" for order in unmapped])

    def test_gossipKey(self) -> None:
        """
        All agents get the new gossip key in each order. One gap is known: commands that the server refuses still reach
        the other agents, which can cut one off until they are repeated; see "Gossip keys" in C{docs/tls.md}.
        """
        cut_off = [f"use during install: data is lost or access is open after {step}" for step in ("remove", "use")]
        self.check(manual.GOSSIP_KEY, cut_off)
