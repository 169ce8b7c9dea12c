"""The parts with which a leader invites and admits agents, on a store in memory."""

from msgspec.structs import replace

from tests.leader.secure.founded import FoundedTestCase, caller, id_of
from txconsul.leader.secure.datacenters import DatacenterAdmission
from txconsul.leader.secure.invitations import Invitations
from txconsul.leader.secure.name_takeover import NameTakeover
from txconsul.leader.secure.redemption import Redemption
from txconsul.leader.secure.renewal import CredentialsIssuer
from txconsul.records.secure.cluster import CLIENT, ServerAddresses
from txconsul.records.secure.setup import SetupRefused, SetupRequest


class SetupTestCase(FoundedTestCase):
    """
    @ivar copy: what the server has in its file.
    @ivar members: those of the LAN pool.
    @ivar wan: the datacenter's servers in the WAN pool.
    """

    def setUp(self):
        super().setUp()
        self.copy, self.members, self.wan = None, [], [ServerAddresses(rpc="wan:8300"), ServerAddresses()]
        servers = [ServerAddresses(rpc="lan:8300")]
        self.datacenters = DatacenterAdmission(self.writer, lambda: self.wan)
        self.invitations = Invitations(self.writer, lambda: servers, self.datacenters)
        self.issuer = CredentialsIssuer(self.writer, lambda: self.copy, lambda: servers)
        self.takeover = NameTakeover(self.writer)
        self.redemption = Redemption(self.writer, self.issuer, lambda: self.members, self.datacenters, self.takeover)

    def redeem(self, name="new", **fields):
        request = SetupRequest(node_name=name, node_id=id_of(name), role=CLIENT, secret="secret")
        return self.result(self.redemption.redeem(replace(request, **fields), caller(name)))

    def assertRefused(self, cause, function, *arguments, **fields):
        return self.assertFails(SetupRefused, cause, function, *arguments, **fields)
