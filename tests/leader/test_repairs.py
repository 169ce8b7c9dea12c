"""The commands that repair the data of an older Consul, and the intentions that hold until then."""

from collections.abc import Callable
from io import BytesIO
from itertools import combinations, product
from types import SimpleNamespace
from typing import Any

from msgspec.structs import replace
from twisted.internet.defer import Deferred, succeed
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.api.methods.serving import Served
from tests.leader.old_data import OLD_KEY_IDS, add_default_protocol, add_intentions, intention_id
from tests.state.driving import Driven, rows
from txconsul.basics.steps import finish
from txconsul.connect.ca.ca_settings import AuthoritySettings, state_id
from txconsul.leader.mesh import config_entry_replication
from txconsul.leader.repair_duty import RepairDuty
from txconsul.leader.repairs import COMMAND_ROWS, RepairCommand, apply_repairs, repairs, tokens_with_lost_rules
from txconsul.records.acl.builtin_policies import BUILTIN_POLICIES, MANAGEMENT
from txconsul.records.acl.objects import ACLLink, ACLToken
from txconsul.records.catalog.services import ConnectProxyConfig, NodeService, ServiceConnect
from txconsul.records.codec.gohash import go_hash
from txconsul.records.codec.gomsgpack import pack
from txconsul.records.command import Command
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.config_entry.intentions import ServiceIntentionsConfigEntry, SourceIntention
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.records.config_entry.resolver import ServiceResolverConfigEntry
from txconsul.records.config_entry.terminating_gateway import LinkedService, TerminatingGatewayConfigEntry
from txconsul.records.mesh.ca import CAConfiguration, CAConsulProviderState
from txconsul.records.mesh.intentions import IntentionMutation, IntentionRequest
from txconsul.records.mesh.virtual_ip import PeeredServiceName, ServiceName
from txconsul.records.operator.autopilot import SystemMetadataEntry, SystemMetadataRequest
from txconsul.state.db import watches
from txconsul.state.db.uuid_keys import uuid_key


class RepairsTestCase(SynchronousTestCase):
    def setUp(self) -> None:
        self.it = Driven()
        self.it.index = 1
        self.store = self.it.store

    def restore(self) -> None:
        """Replace the state with its own snapshot."""
        finish(step for step in self.it.machine.restore(BytesIO(b"".join(self.it.machine.freeze()))))

    def commands(self, is_primary: bool = True, may_skip: bool = True) -> Any:
        return filter(None, repairs(self.store, is_primary=is_primary, may_skip_validation=may_skip))

    def apply(self, repair: RepairCommand) -> str:
        return repair.problem(self.it.apply(repair.command, repair.request))

    def repair(self, is_primary: bool = True) -> None:
        """Apply all commands, as a follower does. None may fail, and none may be left."""
        self.assertEqual({*map(self.apply, self.commands(is_primary))} - {""}, set())
        self.assertEqual([*self.commands(is_primary)], [])

    def write(self, entry: ConfigEntry, op: str = "upsert") -> None:
        self.assertIs(self.it.apply(Command.CONFIG_ENTRY, ConfigEntryRequest(op=op, entry=entry.normalize())), True)

    def break_chain(self, service: str) -> None:
        """Store a resolver that is refused today."""
        self.write(ServiceResolverConfigEntry(name=service, default_subset="missing"), "upsert-unchecked")


class ProtocolTests(RepairsTestCase):
    def entry(self) -> Any:
        return self.store.config_entries.get("proxy-defaults", "global")

    def test_repaired(self) -> None:
        """The repair sets the missing C{protocol} field of the config entry, and updates the entry's hash."""
        add_default_protocol(self.store)
        self.assertEqual(finish(apply_repairs(self.store)), [])
        self.assertEqual((self.entry().protocol, self.entry().hash), ("http", go_hash(self.entry())))

    def test_invalidNeighbour(self) -> None:
        """
        Beside an invalid config entry, the protocol repair fails if it must be validated, and succeeds if validation
        may be skipped.
        """
        add_default_protocol(self.store)
        self.break_chain("web")
        (repair,) = self.commands(may_skip=False)
        self.assertIn("subset", self.apply(repair))
        self.repair()
        self.assertEqual(self.entry().protocol, "http")

    def test_newerWrite(self) -> None:
        """A repair is refused if its entry was changed after the repair was prepared, so the newer protocol stays."""
        add_default_protocol(self.store)
        (repair,) = self.commands()
        self.write(replace(self.entry(), config={"protocol": "grpc"}))
        self.assertIn("changed in the meantime", self.apply(repair))
        self.assertEqual(self.entry().protocol, "grpc")

    def test_secondary(self) -> None:
        """A secondary datacenter leaves config entries to the replication."""
        add_default_protocol(self.store)
        add_intentions(self.store, "web db deny")
        self.restore()
        self.assertEqual([*self.commands(is_primary=False)], [])


def _old_decision(intentions: tuple[str, ...], source: str, destination: str, default: bool) -> bool:
    """Decide as Consul 1.8: the more exact destination comes first, then the more exact source."""
    for to, by in product((destination, "*", "*/*"), (source, "*", "*/*")):
        for action in ("allow", "deny"):
            if f"{by} {to} {action}" in intentions:
                return action == "allow"
    return default


class IntentionTests(RepairsTestCase):
    def load(self, *intentions: str) -> None:
        add_intentions(self.store, *intentions)
        self.restore()

    def sources(self, destination: str) -> list[tuple[str, str]]:
        return [(one.source_name, one.action) for one in self.store.intentions.for_destination(destination)]

    @slow
    def test_decisions(self) -> None:
        """
        For every pair of an allowing and a denying old-format intention, decisions follow the old rules after the
        restore and after each repair command. No old intention remains at the end.
        """
        pairs = [f"{source} {to}" for source in ("web", "*", "*/*") for to in ("db", "*", "*/*")]
        for first, second in combinations(pairs, 2):
            intentions = (f"{first} allow", f"{second} deny")
            self.setUp()
            self.load(*intentions)
            steps: Any = self.commands()
            while True:
                for case in product(("web", "api"), ("db", "cache"), (True, False)):
                    decision = self.store.intentions.decision(*case)
                    self.assertEqual(decision.allowed, _old_decision(intentions, *case), (intentions, case))
                if (repair := next(steps, None)) is None:
                    break
                self.assertEqual(self.apply(repair), "")
            self.assertNotIn(Command.INTENTION, self.store.tables.preserved)

    def test_reads(self) -> None:
        """Each read has the same intentions before and after the conversion, with their IDs and metadata."""
        self.load("web db deny", "* db allow", "web * allow")
        reads: list[Callable[[Any], Any]] = [
            lambda intentions: sorted(intentions.each(), key=str),
            lambda intentions: intentions.for_source("web"),
            lambda intentions: intentions.for_destination("db"),
            lambda intentions: [intentions.of("web", "db")],
            lambda intentions: [intentions.with_id(intention_id(0))],
        ]

        def results() -> list[list[object]]:
            return [[(one.id, one.meta, str(one)) for one in read(self.store.intentions)] for read in reads]

        before = results()
        self.assertEqual([*map(len, before)], [3, 3, 3, 1, 1])
        self.assertEqual(len([*self.store.intentions.old()]), 3)
        self.repair()
        self.assertEqual(results(), before)
        self.assertEqual([*self.store.intentions.old()], [])
        self.assertTrue(self.store.intentions.in_entries)

    def test_names(self) -> None:
        """Destinations that differ in letter case share an entry. Other namespaces never had an effect."""
        self.load("web db deny", "api DB deny", "other/a db allow", "*/* other/db allow")
        self.repair()
        self.assertEqual(self.sources("db"), [("api", "deny"), ("web", "deny")])

    def test_unreadable(self) -> None:
        """An unknown action denies, and a record that cannot be read denies all that nothing allows."""
        add_intentions(self.store, "web db maybe")
        self.store.tables.preserved[Command.INTENTION].append({b"Action": [1]})
        self.restore()
        self.repair()
        self.assertEqual(self.sources("db"), [("web", "deny"), ("*", "deny")])

    def test_laterEntry(self) -> None:
        """An entry that was written beside the old intentions stays. It gets only the denials that it lacks."""
        self.load("web db deny", "api db deny", "old db allow")
        self.write(ServiceIntentionsConfigEntry(name="db", sources=(SourceIntention(name="api", action="allow"),)))
        self.assertEqual(self.sources("db"), [("api", "allow"), ("web", "deny")])
        self.repair()
        self.assertEqual(self.sources("db"), [("api", "allow"), ("web", "deny")])
        entry: Any = self.store.intentions.entry("db")
        entry.validate()

    def test_refused(self) -> None:
        """While one entry is refused, the others are written, and the old intentions stay in effect."""
        self.break_chain("db")
        self.load("web db deny", "web cache deny")
        self.assertEqual([bool(self.apply(repair)) for repair in self.commands(may_skip=False)], [True, False])
        self.assertEqual(self.sources("db"), [("web", "deny")])
        self.repair()
        self.assertEqual(self.sources("db"), [("web", "deny")])

    def test_commandsIgnoreThem(self) -> None:
        """
        An upsert of an intention creates an entry with only its own source, without the old-format intentions of that
        destination.
        """
        self.load("web db deny")
        fact = SystemMetadataEntry(key="intention-format", value="config-entry")
        self.it.apply(Command.SYSTEM_METADATA, SystemMetadataRequest(op="upsert", entry=fact))
        value, db = SourceIntention(name="api", action="allow"), ServiceName(name="db")
        change = IntentionMutation(destination=db, source=ServiceName(name="api"), value=value)
        self.it.apply(Command.INTENTION, IntentionRequest(op="upsert", mutation=change))
        entry: Any = self.store.intentions.entry("db")
        self.assertEqual([source.name for source in entry.sources], ["api"])

    def test_deletionWakes(self) -> None:
        """Queries learn that old intentions are deleted which no entry has replaced."""
        self.load("web db allow")
        keys = watches.config_entry("service-intentions", "db"), watches.config_entries("service-intentions")
        woken = [self.it.watch(key) for key in (*keys, watches.table("config-entries"))]
        self.it.apply(Command.INTENTION, IntentionRequest(op="delete-all"))
        self.assertTrue(all(woken))
        self.assertEqual(self.sources("db"), [])


class SecondaryTests(RepairsTestCase):
    def test_waits(self) -> None:
        """The old intentions of a secondary are replaced only if nothing can be missing from its copies."""
        add_intentions(self.store, "web db deny")
        self.restore()
        complete = {"left": [], "hidden": False, "omission": "", "copied": 7, "token": "", "is_readable": True}
        faults = {"left": [object()], "hidden": True, "omission": "hidden", "copied": 6, "is_readable": False}
        self.assertTrue(self.is_copied(**complete))
        for name, value in faults.items():
            self.assertFalse(self.is_copied(**{**complete, name: value}), name)

    def test_deleted(self) -> None:
        """The leader of a secondary deletes its old intentions when it has the copies, and not before."""
        for is_copied in (False, True):
            served = Served()
            add_intentions(served.store, "web db deny")
            finish(served.machine.restore(BytesIO(b"".join(served.machine.freeze()))))
            served.lead()
            RepairDuty(served.context, lambda is_copied=is_copied: succeed(is_copied)).startService()
            served.clock.advance(0)
            self.assertEqual(Command.INTENTION in served.store.tables.preserved, not is_copied)

    def test_nothingToDelete(self) -> None:
        """A secondary without old intentions proposes no deletion."""
        served = Served()
        RepairDuty(served.context, lambda: succeed(True)).startService()
        served.clock.advance(0)
        self.assertEqual(served.consensus.proposed, [])

    def test_replacedToken(self) -> None:
        """
        A secondary does not count its intentions as fully copied if the replication token was replaced during the
        request.
        """
        self.restore()
        self.patch(config_entry_replication.RoundToken, "is_replaced", lambda token: True)
        self.assertFalse(self.is_copied(left=[], hidden=False, omission="", copied=7, token="", is_readable=True))

    def is_copied(self, **facts: Any) -> bool:
        listed = SimpleNamespace(value=facts["left"], hidden=facts["hidden"], index=7)
        self.patch(config_entry_replication, "call_datacenter", lambda *_: succeed(listed))
        self.patch(config_entry_replication, "may_read", lambda *_: succeed([facts["is_readable"]]))
        acl = SimpleNamespace(replication_token=lambda: facts["token"])
        server: Any = SimpleNamespace(primary="dc1", store=self.store, acl=acl)
        replicator: Any = SimpleNamespace(omission=facts["omission"], index=facts["copied"])
        asking = config_entry_replication.has_primary_intentions(server, replicator)
        is_copied: bool = self.successResultOf(Deferred.fromCoroutine(asking))
        return is_copied


class AuthorityTests(RepairsTestCase):
    def add_keys(self, **keys: str) -> None:
        self.store.tables.ca_config.put("", CAConfiguration(provider="consul"))
        for key, id in keys.items():
            self.store.tables.ca_builtin.put(id, CAConsulProviderState(id=id, private_key=key))

    def keys(self) -> dict[str, str]:
        return {state.private_key: id for id, state in self.store.tables.ca_builtin.rows.items()}

    def test_moved(self) -> None:
        """
        A CA key that is stored under an old ID is moved to the current ID, also if an earlier leader has already copied
        it.
        """
        today = state_id(AuthoritySettings(), True)
        for id, is_copied in product(OLD_KEY_IDS, (False, True)):
            self.setUp()
            self.add_keys(key=id)
            if is_copied:
                self.apply(next(self.commands()))
            self.repair()
            self.assertEqual([*self.store.tables.ca_builtin.rows], [today])
            self.assertEqual(self.keys(), {"key": today})

    def test_otherKey(self) -> None:
        """No repair is made if the CA has different keys under the current ID and under an old one."""
        self.add_keys(old=OLD_KEY_IDS[0], new=state_id(AuthoritySettings(), True))
        self.assertEqual([*self.commands()], [])


class TokenTests(RepairsTestCase):
    def add(self, number: int, secret: str, **fields: Any) -> None:
        token = ACLToken(accessor_id=intention_id(number), secret_id=secret, modify_index=1, **fields)
        self.store.tables.acl.tokens.put(secret, token)

    def test_hashes(self) -> None:
        """Tokens get their hashes in the datacenter that owns them."""
        self.add(1, "global")
        self.add(2, "local", local=True)
        for is_primary, expected in ((False, ["local"]), (True, ["global", "local"])):
            self.repair(is_primary)
            tokens = self.store.tables.acl.tokens.rows
            self.assertEqual(sorted(secret for secret, token in tokens.items() if token.hash), expected)

    def test_deletedMeanwhile(self) -> None:
        """A token that was deleted after the search does not come back."""
        self.add(1, "secret")
        (repair,) = self.commands()
        self.store.tables.acl.tokens.remove("secret")
        self.apply(repair)
        self.assertEqual(self.store.tables.acl.tokens.rows, {})

    def test_lostRules(self) -> None:
        """
        C{tokens_with_lost_rules} lists a restored legacy token that had its own rules, until the token gets a policy.
        """
        records: list[object] = [{"LastIndex": 1}]
        for number, rules in enumerate(('key "" { policy = "deny" }', "")):
            token = {"AccessorID": intention_id(number), "SecretID": f"{number}", "Type": "client", "Rules": rules}
            records += [int(Command.ACL_TOKEN_SET), token]
        finish(step for step in self.it.machine.restore(BytesIO(b"".join(map(pack, records)))))
        self.assertEqual([token.secret_id for token in finish(tokens_with_lost_rules(self.store))], ["0"])
        self.add(0, "0", policies=(ACLLink(id=MANAGEMENT),))
        self.store.tables.acl.policies.put(uuid_key(MANAGEMENT), BUILTIN_POLICIES[MANAGEMENT])
        self.assertEqual(finish(tokens_with_lost_rules(self.store)), [])

    def test_hiddenSecret(self) -> None:
        """A secondary datacenter deletes a token that it has replicated without its secret."""
        self.add(1, "<hidden>")
        self.repair(is_primary=False)
        self.assertEqual(self.store.tables.acl.tokens.rows, {})


class CatalogTests(RepairsTestCase):
    def register(self, name: str, **fields: Any) -> None:
        self.it.register("Node", service=NodeService(id=name, service=name, **fields))

    def test_virtualAddresses(self) -> None:
        """Services whose addresses are in the form of 1.12 get new ones, which their instances show."""
        self.it.switch_virtual_ips_on()
        switch = SystemMetadataEntry(key="virtual-ips-term-gateway", value="true")
        self.it.apply(Command.SYSTEM_METADATA, SystemMetadataRequest(op="upsert", entry=switch))
        self.write(TerminatingGatewayConfigEntry(name="gateway", services=(LinkedService(name="db"),)))
        self.register("gateway", kind="terminating-gateway")
        self.register("web", connect=ServiceConnect(native=True))
        table = self.store.tables.virtual_ips
        for key, row in [*table.rows.items()]:  # this is how the old form is read
            table.put(key, replace(row, service=PeeredServiceName()))
        self.restore()
        self.repair()
        self.assertEqual(sorted(self.store.tables.virtual_ips.rows), [("", "db"), ("", "web")])
        for id, tag, name in (("gateway", "consul-virtual:db", "db"), ("web", "consul-virtual", "web")):
            shown: Any = self.store.tables.services.rows["node", id].tagged_addresses
            self.assertEqual(shown[tag].address, self.store.virtual_ips.of_service(name))

    def test_releasedAddress(self) -> None:
        """No repair is made for a proxy that still shows the virtual address of its deregistered service."""
        self.it.switch_virtual_ips_on()
        self.register("web")
        self.register("proxy", kind="connect-proxy", proxy=ConnectProxyConfig(destination_service_name="web"))
        self.it.deregister("Node", service_id="web")
        self.restore()
        self.assertEqual([*self.commands()], [])

    def test_weights(self) -> None:
        """Instances get the default weights, in commands of a limited size."""
        self.register("web")
        table = self.store.tables.services
        for number in range(COMMAND_ROWS + 1):
            table.put(("node", f"{number}"), NodeService(id=f"{number}", service="old", weights=None, modify_index=1))
        self.assertEqual(len([*self.commands()]), 2)
        self.repair()
        self.assertEqual({service.weights for service in table.rows.values()}, {table.rows["node", "web"].weights})

    def test_checks(self) -> None:
        """Checks get the present name and tags of their service, and a status."""
        for fields in ({"service_name": "old"}, {"service_tags": ("old",)}, {"status": ""}):
            self.setUp()
            self.register("web", tags=("a",))
            self.it.check("Node", "alive", "critical", service_id="web")
            table = self.store.tables.checks
            check = table.rows["node", "alive"]
            table.put(("node", "alive"), replace(check, **fields))
            self.repair()
            self.assertEqual(table.rows["node", "alive"], replace(check, modify_index=self.it.index))

    def test_deregisteredMeanwhile(self) -> None:
        """A check that was removed after the search does not come back."""
        self.register("web", tags=("a",))
        self.it.check("Node", "alive", service_id="web")
        self.register("web", tags=("b",))
        (repair,) = self.commands()
        self.it.deregister("Node", check_id="alive")
        before = rows(self.store)
        self.assertIn("changed in the meantime", self.apply(repair))
        self.assertEqual(rows(self.store), before)
