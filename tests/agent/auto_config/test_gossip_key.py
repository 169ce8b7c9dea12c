"""A client agent with C{auto_config} and a rotation of the gossip key."""

from base64 import b64encode
from unittest.mock import Mock

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.auto_config.datacenter import GOSSIP_KEY, ROOT, DatacenterTestCase
from txconsul.agent.auto_config.client import ReceivedConfiguration
from txconsul.agent.auto_config.messages import decode_file
from txconsul.agent.server.stores import Stores
from txconsul.records.codec.gomsgpack import BadMessage
from txconsul.storage.disk_thread import Inline
from txconsul.testing import memory_agent

NEW_KEY = b64encode(b"n" * 32).decode()


@slow
class RotationTests(DatacenterTestCase):
    def setUp(self) -> None:
        self.create()
        self.start_servers()
        serf = self.file.with_name("serf")
        serf.mkdir(parents=True)
        self.patch(memory_agent, "Stores", lambda *args, **more: Stores(*args, **more)._replace(serf=str(serf)))
        self.start_client()

    def change_keys(self, method: str, key: str) -> None:
        response = self.server.ask(method, "/v1/operator/keyring", {"Key": key}, ROOT)
        self.assertEqual(response.status, 200, response.text)

    def rotate(self) -> None:
        for method, key in (("POST", NEW_KEY), ("PUT", NEW_KEY), ("DELETE", GOSSIP_KEY)):
            self.change_keys(method, key)

    def miss_rotation(self) -> None:
        self.client.kill()
        self.cluster.advance(30)
        self.rotate()

    def keys(self) -> list[str]:
        """Return the client's keys, the primary one first."""
        return [b64encode(key).decode() for key in self.client.agent.pools.lan.keyring.keys]

    def test_missed(self) -> None:
        """
        A client that was off while the gossip key was rotated registers again after its start, and has only the new
        key.
        """
        self.miss_rotation()
        self.start_client()
        self.assert_registers()
        self.assertEqual(self.keys(), [NEW_KEY])

    def test_fetchedKeyIsStored(self) -> None:
        """
        A client that has fetched the rotated gossip key still has it after a restart with an invalid JWT, with or
        without a keyring file.
        """
        self.miss_rotation()
        self.start_client()
        self.settings["intro_token"] = "expired"
        for is_disabled in (False, True):
            self.client.configuration["disable_keyring_file"] = is_disabled
            self.start_client()
            self.assertEqual(self.keys(), [NEW_KEY])

    def test_fetchedAtStart(self) -> None:
        """
        A client that missed a rotation and lost its stored response takes the new gossip key from one request at its
        start, although its keyring file has the old key.
        """
        self.miss_rotation()
        self.file.unlink()
        self.start_client()
        self.assertEqual(len(self.logged("auto_config: configured")), 2, "it has fetched its configuration again")
        self.assertEqual(self.keys(), [NEW_KEY])

    def test_storedResponse(self) -> None:
        """The key of the stored response does not undo a rotation in which the agent took part."""
        self.rotate()
        self.settings["intro_token"] = "expired"
        self.start_client()
        self.assertEqual(decode_file(self.file.read_bytes()).settings["encrypt"], GOSSIP_KEY)
        self.assertEqual(self.keys(), [NEW_KEY])

    def test_duringRotation(self) -> None:
        """A response does not remove a key that is installed but not yet in use."""
        self.change_keys("POST", NEW_KEY)
        self.file.unlink()
        self.start_client()
        self.assertEqual(self.keys(), [GOSSIP_KEY, NEW_KEY])

    def test_ownKey(self) -> None:
        """The setting C{encrypt} overrides a fetched key."""
        self.miss_rotation()
        self.client.configuration["encrypt"] = GOSSIP_KEY
        self.start_client()
        self.assertEqual(len(self.logged("auto_config: configured")), 2, "it has fetched its configuration again")
        self.assertEqual(self.keys(), [GOSSIP_KEY])

    def test_doctor(self) -> None:
        """If the agent cannot fetch the key, the doctor names the key, but no node, without a checked token."""
        self.miss_rotation()
        self.settings["intro_token"] = "expired"
        self.start_client()
        diagnosis = self.get("/v1/txconsul/diagnosis")
        self.assertEqual([finding["Problem"] for finding in diagnosis["Findings"]], ["wrong-gossip-key"])
        self.assertNotIn("client1", str(diagnosis))

    def test_doctorWithoutServers(self) -> None:
        """The doctor does not blame the key if the servers are off."""
        self.server.kill()
        self.start_client()
        self.assertEqual([one["Problem"] for one in self.get("/v1/txconsul/diagnosis")["Findings"]], ["no-servers"])


class FetchedKeyTests(SynchronousTestCase):
    def take(self, key: bytes) -> list[bytes]:
        """Return the keys that an agent uses after a response with this one."""
        used: list[bytes] = []
        received = ReceivedConfiguration("", Inline(), has_own_key=False)
        received.follow_key(used.append)
        received.take_key(Mock(settings={"encrypt": b64encode(key).decode()}))
        return used

    def test_valid(self) -> None:
        """A valid key is used at once."""
        self.assertEqual(self.take(b"n" * 32), [b"n" * 32])

    def test_invalidSize(self) -> None:
        """A key of a size that AES does not have is refused."""
        self.assertRaises(BadMessage, self.take, b"n" * 31)
