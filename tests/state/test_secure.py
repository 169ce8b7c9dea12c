"""The parsed rows of a secured cluster."""

from random import Random

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.records.operator.autopilot import SystemMetadataEntry
from txconsul.records.secure.cluster import AgentRecord, RemovedKey, SecureCluster, StoredInvitation
from txconsul.state import secure
from txconsul.state.secure import entry_of, invitation_indexes, row_key, secure_state
from txconsul.state.store import Store


def put(store, row):
    store.tables.metadata.put(row_key(row), entry_of(row))
    store.applied()


def agent(number, role="client"):
    return AgentRecord(
        name=f"N{number}", node_id=f"id{number}", key=f"k{number}", role=role, invitation_id="i", use=number
    )


class SecureStateTests(SynchronousTestCase):
    @slow
    def test_followsChanges(self):
        """
        After each random write, removal or malformed row, the result of L{secure_state} equals one that is parsed anew
        from the whole table.
        """
        rows = [SecureCluster(domain="a"), SecureCluster(domain="b"), agent(1), agent(2, "server")]
        rows += [StoredInvitation(id="i", hash="h", used=used) for used in (0, 1)] + [RemovedKey(key="k", name="n")]
        random, store = Random(1), Store()
        state, table = secure_state(store), store.tables.metadata
        for _ in range(200):
            row, choice = random.choice(rows), random.random()
            if choice < 0.6:
                put(store, row)
            elif choice < 0.7:
                table.put(row_key(row), SystemMetadataEntry(key=row_key(row), value='{"'))
            elif row_key(row) in table.rows:
                table.remove(row_key(row))
            fresh = Store()
            fresh.tables.metadata.rows.update(table.rows)
            self.assertEqual(vars(state), vars(secure_state(fresh)))

    def test_claimCounts(self):
        """
        If an agent's record says that it made the second use of an invitation, the invitation counts as used twice,
        although its own row still says once.
        """
        store, invitation = Store(), StoredInvitation(id="i", used=1)
        put(store, agent(2))
        self.assertEqual(secure_state(store).used(invitation), 2)

    def test_watches(self):
        """
        Writing a client agent's row wakes no watch. The watches on servers and on the cluster are woken
        by a server's row and by the cluster's row.
        """
        store, woken = Store(), []
        for name in ("CLUSTER_WATCH", "SERVERS_WATCH", "INVITATIONS_WATCH"):
            store.watches.wait([getattr(secure, name)], lambda name=name: woken.append(name))
        put(store, agent(1))
        self.assertEqual(woken, [])
        put(store, agent(2, "server"))
        put(store, SecureCluster())
        self.assertEqual(woken, ["SERVERS_WATCH", "CLUSTER_WATCH"])

    def test_repr(self):
        """
        The cluster's private key appears neither in the C{repr} of its record nor in that of the command that stores
        it.
        """
        cluster = SecureCluster(private_key="hush")
        self.assertNotIn("hush", repr((cluster, secure.upsert(cluster))))


class InvitationIndexTests(SynchronousTestCase):
    def test_otherRows(self):
        """L{invitation_indexes} has the invitations, and no other rows."""
        store = Store()
        for row in (StoredInvitation(id="i", hash="h"), agent(1)):
            put(store, row)
        self.assertEqual([*invitation_indexes(store)], ["i"])
