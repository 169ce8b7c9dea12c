"""What holds after each restore in random sequences of changes, saves, restores and returns to older data."""

import re
from io import BytesIO
from random import Random
from typing import NamedTuple

from msgspec.structs import replace

from tests import SEED_BASE, slow, tries
from tests.leader.restoring import freeze, replace_state, restore, upload_of
from tests.leader.secure.founded import FoundedTestCase, id_of
from txconsul.api.methods.acl.tokens import propose_deletion
from txconsul.language.go.time import pack_time
from txconsul.leader.secure.restore import SecuredRestore
from txconsul.leader.secure.restored_tokens import LEFT_OUT, REVIVED
from txconsul.records.acl import objects as acl
from txconsul.records.acl.builtin_policies import MANAGEMENT
from txconsul.records.command import Command
from txconsul.records.mesh.ca import CAConfiguration, CARoot
from txconsul.records.mesh.closing_mark import with_closing_mark

WRITE, READ = 'acl = "write"', 'acl = "read"'
POLICIES = id_of("p1"), id_of("p2")
ROLES = id_of("r1"), id_of("r2")
LATE = pack_time(2**61)


class Copy(NamedTuple):
    """A snapshot or a data directory, with what had happened before it."""

    stream: bytes
    index: int
    writers: dict
    deleted: frozenset
    dropped_roots: frozenset


class ModelTests(FoundedTestCase):
    """
    A secured leader, and what an observer knows of it. Tokens are named by their accessor IDs.

    @ivar deleted: the tokens whose deletion the running state can know. A return to older data forgets some.
    @ivar dropped_roots: likewise.
    @ivar agent: the token of a client agent.
    """

    @slow
    def test_sequences(self):
        """No restore breaks a rule."""
        self.restores = 0
        seeds = range(SEED_BASE, SEED_BASE + tries(20))
        for self.seed in seeds:
            self.play(Random(self.seed))
        self.assertGreater(self.restores, len(seeds))

    def play(self, random):
        self.setUp()
        self.server.secure = self.writer
        self.random = random
        self.copies = []
        self.deleted, self.ever_deleted, self.dropped_roots = set(), set(), set()
        self.count = 0
        self.put_policy(MANAGEMENT, WRITE)
        self.agent = self.admit("c1").token_accessor
        self.put_token(acl.ACLToken(accessor_id=id_of("t0"), secret_id="t0", policies=(acl.ACLLink(id=MANAGEMENT),)))
        self.lock_out()
        self.save()
        actions = {self.create: 5, self.grant: 3, self.narrow: 2, self.edit: 3, self.remove: 5, self.write: 2}
        actions |= {self.lock_out: 1, self.save: 4, self.restore: 4, self.go_back: 1}
        for action in random.choices([*actions], [*actions.values()], k=40):
            if self.writers().keys() - {self.agent}:
                action()

    @property
    def tables(self):
        return self.server.store.tables

    def tokens(self):
        """Return all tokens but the agent's for DNS."""
        tokens = (token for token in self.tables.acl.tokens.rows.values() if not token.description.startswith("DNS"))
        return sorted(tokens, key=lambda token: token.accessor_id)

    def writers(self):
        """Return for each token with C{acl:write} whether it is an operator's and has no expiry."""
        policies = {policy.id for policy in self.tables.acl.policies.rows.values() if policy.rules == WRITE}

        def writes(holder):
            return any(link.id in policies for link in holder.policies or ())

        roles = {role.id for role in self.tables.acl.roles.rows.values() if writes(role)}
        return {
            token.accessor_id: token.expiration_time != LATE and token.accessor_id != self.agent
            for token in self.tokens()
            if writes(token) or any(link.id in roles for link in token.roles or ())
        }

    def put_policy(self, id, rules):
        policy = acl.ACLPolicy(id=id, name="global-management" if id == MANAGEMENT else id, rules=rules)
        self.result(self.server.propose(Command.ACL_POLICY_SET, acl.ACLPolicyBatchSetRequest(policies=(policy,))))

    def put_token(self, token):
        self.result(self.server.propose(Command.ACL_TOKEN_SET, acl.ACLTokenBatchSetRequest(tokens=(token,))))

    def any_policy(self):
        ids = sorted(policy.id for policy in self.tables.acl.policies.rows.values() if policy.id in POLICIES)
        return (acl.ACLLink(id=self.random.choice([MANAGEMENT, *ids])),)

    def any_links(self):
        roles = sorted(role.id for role in self.tables.acl.roles.rows.values())
        if roles and self.random.random() < 0.3:
            return {"policies": None, "roles": (acl.ACLLink(id=self.random.choice(roles)),)}
        return {"policies": self.any_policy(), "roles": None}

    # ---- actions ----

    def create(self):
        self.count += 1
        name, end = f"t{self.count}", self.random.choice([None, None, LATE])
        links = self.any_links() if self.random.random() < 0.8 else {}
        self.put_token(acl.ACLToken(accessor_id=id_of(name), secret_id=name, expiration_time=end, **links))

    def grant(self):
        self.put_token(replace(self.random.choice(self.tokens()), **self.any_links()))

    def narrow(self):
        if len(self.writers()) > 1:
            self.put_token(replace(self.random.choice(self.tokens()), policies=None, roles=None))

    def edit(self):
        id = self.random.choice(POLICIES + ROLES)
        if id in POLICIES:
            self.put_policy(id, self.random.choice([WRITE, WRITE, READ]))
        else:
            role = acl.ACLRole(id=id, name=id, policies=self.any_policy())
            self.result(self.server.propose(Command.ACL_ROLE_SET, acl.ACLRoleBatchSetRequest(roles=(role,))))

    def remove(self):
        token = self.random.choice(self.tokens())
        if token.accessor_id != self.agent and self.writers().keys() - {token.accessor_id, self.agent}:
            self.result(propose_deletion(self.server, token))
            self.deleted.add(token.accessor_id)
            self.ever_deleted.add(token.accessor_id)

    def write(self):
        for _ in range(self.random.randrange(8)):
            self.register("node")

    def lock_out(self):
        self.register("node")
        self.count += 1
        for id in [*self.tables.ca_roots.rows]:
            self.dropped_roots.add(id)
            self.tables.ca_roots.remove(id)
        self.tables.ca_config.put("", CAConfiguration(cluster_id="domain", provider="consul"))
        name = with_closing_mark("", self.count)
        root = CARoot(id=str(self.count), name=name, active=True, modify_index=self.consensus.last_index)
        self.tables.ca_roots.put(root.id, root)

    def save(self):
        known = map(frozenset, (self.deleted, self.dropped_roots))
        self.copies.append(Copy(freeze(self.served), self.consensus.last_index, self.writers(), *known))

    def go_back(self):
        copy = self.random.choice(self.copies)
        replace_state(self.served, BytesIO(copy.stream))
        self.consensus.last_index = copy.index
        self.deleted = set(copy.deleted)
        self.dropped_roots = set(copy.dropped_roots)

    def restore(self):
        copy, before = self.random.choice(self.copies), self.writers()
        caller = self.random.choice(sorted(before.keys() - {self.agent}))
        notices = restore(self, self.served, SecuredRestore(self.writer), upload_of(copy.stream, caller))
        self.consensus.last_index = max(self.consensus.last_index, copy.index) + 1
        self.restores += 1
        self.dropped_roots |= copy.dropped_roots
        broken = [rule for rule, holds in self.rules(copy, before, caller, notices).items() if not holds]
        self.assertEqual(broken, [], f"seed {self.seed}: {notices}")
        self.deleted |= copy.deleted

    def rules(self, copy, before, caller, notices):
        """Return whether each rule holds after a restore."""

        def named(beginning=""):
            return {id for one in notices if one.startswith(beginning) for id in re.findall(r"[-\w]{36}", one)}

        after = self.writers()
        gained = after.keys() - before.keys()
        later = after.keys() - copy.writers.keys() - {caller}
        needs_later = not any(is_lasting for id, is_lasting in after.items() if id not in later)
        return {
            "the caller is a writer": caller in after,
            "a lasting writer remains": any(after.values()) or not any(copy.writers.values()),
            "each gain is named": gained <= named(),
            "each loss is named": before.keys() - after.keys() <= named(),
            "each later writer is named": later <= named(),
            "a known deletion holds": gained & self.deleted <= named(REVIVED),
            "only a deleted token is called so": named(LEFT_OUT) | named(REVIVED) <= self.ever_deleted,
            "no living writer is lost": copy.writers.keys() - self.ever_deleted - {self.agent} <= after.keys(),
            "later grants are undone": not later or (needs_later and all(after[id] for id in later)),
            "no dropped root returns": self.dropped_roots.isdisjoint(self.tables.ca_roots.rows),
        }
