"""Which responses with keys a client agent stores, and when it deletes them."""

from tests.agent.stored.storage import StorageTestCase
from txconsul.agent.stored import kept_keys
from txconsul.agent.stored.kept_keys import BYTES_MAX, KEYS, RESPONSE_BYTES_MAX, RESPONSES_MAX
from txconsul.records.kv.keys import DirEntry
from txconsul.records.kv.lock_flags import MUTEX_FLAGS, SEMAPHORE_FLAGS

SETTING = DirEntry(key=b"setting", value=b"lasting")


def sized(size):
    """A key that counts so many bytes."""
    return DirEntry(key=b"a", value=bytes(size - 101))


class WritingTests(StorageTestCase):
    def test_transient(self):
        """The value of a held key, a lock, a semaphore or a key that expires never reaches the disk."""
        fields = {"session": "id"}, {"flags": MUTEX_FLAGS}, {"flags": SEMAPHORE_FLAGS}, {"expires_at": 1}
        self.keep("folder", SETTING, *[DirEntry(key=b"other", value=b"transient", **one) for one in fields])
        self.settle()
        (data,) = self.disk.contents.values()
        self.assertEqual((b"lasting" in data, b"transient" in data), (True, False))

    def test_busyLock(self):
        """The changes of a lock in a folder write nothing, but a lower index counts as behind."""
        key = self.keep("folder", SETTING)
        self.settle()
        self.keep("folder", SETTING, DirEntry(session="id"), index=9)
        self.settle()
        self.assertEqual(len(self.disk.writes), 1)
        self.assertEqual([self.responses.is_behind(key, index, False) for index in (8, 9)], [True, False])


class LimitTests(StorageTestCase):
    def test_readsOfToken(self):
        """A token's reads beyond its limit are not stored. Its earlier ones still change, and others have room."""
        keys = [self.keep(f"{number}") for number in range(RESPONSES_MAX + 1)]
        self.assertEqual([*map(self.keys.has, keys)], [True] * RESPONSES_MAX + [False])
        self.assertEqual(len(self.lines("the limit is 100 reads for a token")), 1)
        self.assertTrue(self.keys.has(self.keep("0", SETTING, index=6)))
        self.assertTrue(self.keys.has(self.keep("0", token="other")))

    def test_grown(self):
        """A response that grows beyond its limit is deleted before it is applied."""
        self.assertTrue(self.keys.has(self.keep("folder", sized(RESPONSE_BYTES_MAX))))
        self.settle()
        self.keep("folder", sized(RESPONSE_BYTES_MAX + 1))
        self.assertEqual(self.disk.contents, {})
        self.assertEqual(len(self.lines("the limit is 1 MiB for a read")), 1)

    def test_allBytes(self):
        """No read is stored beyond the limit for all, until another one is no longer followed."""
        keys = [self.keep("folder", sized(RESPONSE_BYTES_MAX), token=f"{at}") for at in range(BYTES_MAX >> 20)]
        self.assertTrue(all(map(self.keys.has, keys)))
        self.assertFalse(self.keys.has(self.keep("small")))
        self.assertEqual(len(self.lines("the limit is 16 MiB for all reads")), 1)
        self.keys.unfollow(keys[0])
        self.assertTrue(self.keys.has(self.keep("small")))

    def test_manyTokens(self):
        """A small response counts as one block of the disk, so that the number of files is limited too."""
        self.patch(kept_keys, "BYTES_MAX", 2 * 4096)
        self.assertEqual([self.keys.has(self.keep("a", token=token)) for token in "abc"], [True, True, False])


class DeletionTests(StorageTestCase):
    def test_unfollowed(self):
        """A response that the agent cache no longer follows is deleted, and its token is no longer needed."""
        self.responses.on_removed(self.keep("folder"))
        self.settle()
        self.assertEqual((self.items.keys(KEYS), self.owners.current_tokens()), ([], set()))

    def test_restart(self):
        """The first contact with a leader deletes the keys of an earlier run that were not read again."""
        keys = [self.keep(name) for name in ("read", "unread")]
        self.restart()
        self.responses.on_added(keys[0])
        self.leader = ""
        self.check()
        self.assertEqual([*map(self.keys.has, keys)], [True, True])
        self.leader = "leader"
        self.settle(60)
        self.settle(60)
        self.assertEqual([*map(self.keys.has, keys)], [True, False])

    def test_switchedOff(self):
        """An agent that keeps no keys deletes those of an earlier run at its start."""
        self.keep("folder")
        self.restart(keeps_keys=False)
        self.assertEqual(self.disk.contents, {})
