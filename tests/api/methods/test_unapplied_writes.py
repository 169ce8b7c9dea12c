"""A write is validated together with the commands that will be applied before it."""

from msgspec.structs import replace

from tests.api.methods.acl.permitted import EndpointTestCase, permitted
from tests.door.guarded import an_id
from txconsul.door.method_registry import NoCommit
from txconsul.records.catalog.nodes import DeregisterRequest, Node, RegisterRequest
from txconsul.records.catalog.prepared_queries import PreparedQuery, ServiceQuery
from txconsul.records.catalog.services import ConnectProxyConfig, NodeService
from txconsul.records.command import Command
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.records.config_entry.service_defaults import ServiceConfigEntry, UpstreamConfig, UpstreamConfiguration
from txconsul.records.health import HealthCheck, HealthCheckDefinition
from txconsul.records.kv.keys import DirEntry, KVSRequest
from txconsul.records.kv.sessions import Session, SessionRequest
from txconsul.records.txn import TxnCheckOp, TxnKVOp, TxnNodeOp, TxnOp, TxnRequest, TxnServiceOp, TxnSessionOp


def _failures(node, check_id, service_id, status="critical"):
    """Return commands that fail or remove a check of a service. The first two write the check."""
    check = HealthCheck(node=node, check_id=check_id, service_id=service_id, status=status)
    ops = (
        TxnOp(check=TxnCheckOp(verb="set", check=check)),
        TxnOp(check=TxnCheckOp(verb="delete", check=replace(check, status="passing"))),
        TxnOp(service=TxnServiceOp(verb="delete-cas", node=node, service=NodeService(id=service_id))),
    )
    return [
        RegisterRequest(node=node, checks=(check,)),
        *[TxnRequest(ops=(op,)) for op in ops],
        DeregisterRequest(node=node, check_id=check_id),
        DeregisterRequest(node=node, service_id=service_id),
    ]


def _endings(node, session, status="critical"):
    """Return commands that can end a session with the check C{c} of the service C{s}. The first two write the check."""
    ops = (
        TxnOp(node=TxnNodeOp(verb="delete", node=Node(node=node))),
        TxnOp(session=TxnSessionOp(verb="delete", session=Session(id=session))),
    )
    return [
        *_failures(node, "C", "S", status),
        *[TxnRequest(ops=(op,)) for op in ops],
        DeregisterRequest(node=node),
        SessionRequest(op="destroy", session=Session(id=session)),
    ]


class LockDelayTests(EndpointTestCase):
    """A session on the node C{n} holds a key. It has the check C{c} of the service C{s}, but not C{d} of C{t}."""

    def hold(self, delay):
        session = Session(id=an_id(1), node="n", lock_delay=delay, checks=("c",))
        entry = DirEntry(key=b"k", session=an_id(1))
        for check_id, id in ("cs", "dt"):
            check = HealthCheck(node="n", check_id=check_id, service_id=id, status="passing")
            service = NodeService(id=id, service=id)
            registration = RegisterRequest(node="n", address="a", id=an_id(7), service=service, check=check)
            self.served.write(Command.REGISTER, registration)
        self.served.write(Command.SESSION, SessionRequest(op="create", session=session))
        self.served.write(Command.KVS, KVSRequest(op="lock", dir_ent=entry))

    def refusals(self, commands, session=2):
        """Return whether a lock is refused after some commands, alone and in a transaction."""
        self.served.consensus.waiting = commands
        entry = DirEntry(key=b"k", session=an_id(session))
        alone = self.call("KVS.Apply", op="lock", dir_ent=entry)
        in_txn = self.call("Txn.Apply", ops=(TxnOp(kv=TxnKVOp(verb="lock", dir_ent=entry)),))
        return isinstance(alone, NoCommit), isinstance(in_txn, NoCommit)

    def test_ending(self):
        """
        Another session's lock is refused while an unapplied command may end the holder's session, which has a lock
        delay.
        """
        self.hold(1)
        for command in _endings("N", an_id(1)):
            self.assertEqual(self.refusals([command]), (True, True), command)

    def test_harmless(self):
        """
        A lock is proposed although unapplied commands end other sessions, remove other nodes or write a passing check.
        """
        self.hold(1)
        self.assertEqual(self.refusals(_endings("o", an_id(3)) + _endings("n", "", "passing")[:2]), (False, False))

    def test_other_service(self):
        """
        A lock is proposed although unapplied commands fail or remove a service or check that the holder does not use.
        """
        self.hold(1)
        self.assertEqual(self.refusals(_failures("n", "d", "t")), (False, False))

    def test_imported_node(self):
        """A lock is proposed although an unapplied command removes a peer's node with the name of the holder's node."""
        self.hold(1)
        self.assertEqual(self.refusals([DeregisterRequest(node="n", peer_name="p")]), (False, False))

    def test_moved_check(self):
        """
        A lock is refused if unapplied commands move the holder's check to another service and then remove that service.
        """
        self.hold(1)
        move = _failures("n", "c", "t", "passing")[0]
        self.assertEqual(self.refusals([move, DeregisterRequest(node="n", service_id="t")]), (True, True))

    def test_renamed(self):
        """
        A lock is refused if an unapplied write gives the ID of the holder's node another name. Another letter case,
        another ID or no ID causes no refusal.
        """
        self.hold(1)
        for name, id, ends in (("m", an_id(7), True), ("N", an_id(7), False), ("m", an_id(8), False), ("m", "", False)):
            op = TxnOp(node=TxnNodeOp(verb="set", node=Node(node=name, id=id)))
            for command in (RegisterRequest(node=name, id=id), TxnRequest(ops=(op,))):
                self.assertEqual(self.refusals([command]), (ends, ends), command)

    def follow(self, node="n", check_id="c"):
        """Return a command that lets a check follow the sessions with the name C{x}."""
        definition = HealthCheckDefinition(session_name="x")
        check = HealthCheck(node=node, check_id=check_id, status="passing", type="session", definition=definition)
        return RegisterRequest(node=node, skip_node_update=True, checks=(check,))

    def test_chain(self):
        """
        A lock is refused if an unapplied command fails the check of a second session, which the holder's check follows.
        The holder's check and the second session may themselves be applied or only proposed.
        """
        self.hold(1)
        other = SessionRequest(op="create", session=Session(id=an_id(3), node="n", name="x", checks=("d",)))
        proposed = [(Command.REGISTER, self.follow()), (Command.SESSION, other)]
        for applied in range(3):
            for ids, ends in (("dt", True), ("eu", False)):
                for failure in _failures("n", *ids):
                    commands = [*(command for _, command in proposed[applied:]), failure]
                    self.assertEqual(self.refusals(commands), (ends, ends), commands)
            for write in proposed[applied : applied + 1]:
                self.served.write(*write)

    def test_other_session_check(self):
        """
        A lock is proposed behind the end of another session if the check that follows that session is not the holder's.
        """
        self.hold(1)
        self.served.write(Command.REGISTER, self.follow(check_id="e"))
        self.served.write(
            Command.SESSION, SessionRequest(op="create", session=Session(id=an_id(3), node="n", name="x"))
        )
        self.assertEqual(self.refusals([SessionRequest(op="destroy", session=Session(id=an_id(3)))]), (False, False))

    def test_other_written_check(self):
        """
        A lock is proposed behind the end of another session if the proposed check that names it is not of the type
        C{session}.
        """
        self.hold(1)
        self.served.write(Command.REGISTER, self.follow())
        other = Session(id=an_id(3), node="n", name="y")
        self.served.write(Command.SESSION, SessionRequest(op="create", session=other))
        check = HealthCheck(
            node="n", check_id="e", status="passing", definition=HealthCheckDefinition(session_name="y")
        )
        commands = [RegisterRequest(node="n", check=check), SessionRequest(op="destroy", session=other)]
        self.assertEqual(self.refusals(commands), (False, False))

    def test_moved_check_of_chain(self):
        """
        The holder's check follows a second session, which has a check of its own. An unapplied command moves that check
        to another service. A lock is then refused behind the removal of that service, but not behind that of a third.
        """
        self.hold(1)
        self.served.write(Command.REGISTER, self.follow())
        other = Session(id=an_id(3), node="n", name="x", checks=("d",))
        self.served.write(Command.SESSION, SessionRequest(op="create", session=other))
        move = _failures("n", "d", "u", "passing")[0]
        for service, ends in (("u", True), ("v", False)):
            self.assertEqual(self.refusals([move, DeregisterRequest(node="n", service_id=service)]), (ends, ends))

    def test_session_check(self):
        """
        A lock is refused behind the end of a session that the holder's check follows, but not behind the end of one
        with another name or on another node.
        """
        self.hold(1)
        for node in "no":
            self.served.write(Command.REGISTER, self.follow(node))
        for number, node, name, ends in ((3, "n", "x", True), (4, "n", "y", False), (5, "o", "x", False)):
            other = Session(id=an_id(number), node=node, name=name)
            self.served.write(Command.SESSION, SessionRequest(op="create", session=other))
            self.assertEqual(self.refusals([SessionRequest(op="destroy", session=Session(id=other.id))]), (ends, ends))

    def test_unapplied_lock(self):
        """A session counts as the holder as soon as its lock of the key is proposed."""
        self.hold(1)
        self.served.write(Command.KVS, KVSRequest(op="delete", dir_ent=DirEntry(key=b"k")))
        for op, key, holds in (("lock", b"k", True), ("lock", b"l", False), ("unlock", b"k", False)):
            write = KVSRequest(op=op, dir_ent=DirEntry(key=key, session=an_id(1)))
            self.assertEqual(self.refusals([write, DeregisterRequest(node="n")]), (holds, holds))

    def test_holder(self):
        """The holder's own lock is proposed even behind commands that may end its session."""
        self.hold(1)
        self.assertEqual(self.refusals(_endings("n", an_id(1)), session=1), (False, False))

    def test_no_delay(self):
        """
        If the holder's session has no lock delay, another session's lock is proposed even behind commands that end it.
        """
        self.hold(0)
        self.assertEqual(self.refusals(_endings("n", an_id(1))), (False, False))

    def test_plain_write(self):
        """A write that takes no lock is proposed behind the end of the holder's session."""
        self.hold(1)
        self.served.consensus.waiting = _endings("n", an_id(1))
        self.assertIsInstance(self.call("KVS.Apply", op="set", dir_ent=DirEntry(key=b"k")), KVSRequest)


class QueryTests(EndpointTestCase):
    """Prepared queries."""

    def test_deleted(self):
        """
        Updating a prepared query is refused while its deletion waits to be applied, and updating another query is not.
        """

        def prepare(op, query):
            return self.call("PreparedQuery.Apply", op=op, query=query)

        one, other = (prepare("create", PreparedQuery(name=name, service=ServiceQuery(service="s"))) for name in "ab")
        for command in (one, other):
            self.served.write(Command.PREPARED_QUERY, command)
        self.served.consensus.waiting = [prepare("delete", one.query), prepare("update", other.query)]
        prepare("update", other.query)
        self.assertRefused("non-existent", prepare, "update", one.query)

    def test_deleted_twice(self):
        """A deletion is proposed behind another one of the same query."""
        created = self.call(
            "PreparedQuery.Apply", op="create", query=PreparedQuery(name="a", service=ServiceQuery(service="s"))
        )
        self.served.write(Command.PREPARED_QUERY, created)
        deletion = self.call("PreparedQuery.Apply", op="delete", query=created.query)
        self.served.consensus.waiting = [deletion]
        self.assertEqual(self.call("PreparedQuery.Apply", op="delete", query=created.query), deletion)


class CustomizationTests(EndpointTestCase):
    """A config entry or a registration has Envoy's JSON, which a service's token may keep but not set."""

    def test_being_removed(self):
        """A service's token cannot keep Envoy's JSON in an entry while an unapplied command removes it."""
        upstreams = UpstreamConfiguration(defaults=UpstreamConfig(envoy_cluster_json='{"name":"x"}'))
        entry = ServiceConfigEntry(name="web", upstream_config=upstreams)
        stored = self.call("ConfigEntry.Apply", entry=entry)
        self.served.write(Command.CONFIG_ENTRY, stored)

        def keep_behind(*commands):
            self.served.consensus.waiting = [*commands]
            self.call("ConfigEntry.Apply", permitted("service:write:web"), entry=replace(entry, meta={"a": "b"}))

        keep_behind(None, stored, ConfigEntryRequest(entry=ServiceConfigEntry(name="db")))
        for removal in (replace(stored, op="delete-cas"), replace(stored, entry=ServiceConfigEntry(name="Web"))):
            self.assertRefused("mesh:write", keep_behind, removal)

    def test_registration(self):
        """
        A service's token cannot keep Envoy's JSON in a registration while an unapplied command removes it from that
        instance. Unapplied commands for other nodes, services or checks cause no refusal.
        """
        plain = NodeService(id="ID", service="web")
        service = replace(plain, id="Id", proxy=ConnectProxyConfig(config={"envoy_local_cluster_json": "{}"}))
        stored = RegisterRequest(node="N", address="a", service=service)
        self.served.write(Command.REGISTER, stored)

        def keep_behind(*commands):
            self.served.consensus.waiting = [*commands]
            self.call("Catalog.Register", permitted("service:write:web"), node="N", address="a", service=service)

        def transaction(verb, node="N", service=plain):
            return TxnRequest(ops=(TxnOp(service=TxnServiceOp(verb=verb, node=node, service=service)),))

        def removals(node):
            return [
                RegisterRequest(node=node, service=plain),
                DeregisterRequest(node=node, service_id="ID"),
                DeregisterRequest(node=node),
                transaction("cas", node),
                transaction("delete", node, service),
                TxnRequest(ops=(TxnOp(node=TxnNodeOp(verb="delete", node=Node(node=node))),)),
            ]

        keep_behind(None, stored, transaction("get"), transaction("set", service=NodeService(id="x")), *removals("o"))
        keep_behind(DeregisterRequest(node="N", check_id="c"), DeregisterRequest(node="N", service_id="x"))
        for removal in removals("N"):
            self.assertRefused("mesh:write", keep_behind, removal)
