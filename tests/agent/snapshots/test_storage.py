"""Where archives are stored: a directory, and what is refused."""

import errno
import os
import sys
from unittest.mock import Mock, patch

from twisted.trial.unittest import SynchronousTestCase

from tests.agent.snapshots.configuring import settings
from txconsul.agent.snapshots.destinations import storages_of
from txconsul.agent.snapshots.storage import Directory, StorageFailed
from txconsul.errors import ConfigurationError
from txconsul.storage.file_system import Files


class ChoiceTests(SynchronousTestCase):
    """Which storage is configured."""

    def test_none(self) -> None:
        """
        No storage is configured without a destination, or with an interval of 0. A local path alone gives one
        directory.
        """
        path = self.mktemp()
        os.makedirs(path)
        local = {"local_storage": {"path": path}}
        self.assertEqual(storages_of(settings({})), [])
        self.assertEqual(storages_of(settings({"snapshot": {"interval": "0"}, **local})), [])
        self.assertEqual([*map(type, storages_of(settings(local)))], [Directory])

    def test_sameDirectory(self) -> None:
        """A directory that is named twice is one destination. Two would delete each other's unverified files."""
        twice = {"local_storage": {"path": "/a"}, "backup_destinations": {"local_storage": [{"path": "/a/"}]}}
        self.assertEqual([storage.location for storage in storages_of(settings(twice))], ["/a"])

    def test_sameBucket(self) -> None:
        """Equal blocks for a bucket are one destination."""
        bucket = {"s3_bucket": "b"}
        self.assertEqual(
            len(settings({"aws_storage": bucket, "backup_destinations": {"aws_storage": [bucket]}}).buckets), 1
        )

    def test_sameBucketName(self) -> None:
        """Buckets with one name at two services have different locations, which label their metrics."""
        blocks = [{"s3_bucket": "b", "s3_endpoint": f"https://{host}.invalid"} for host in ("one", "two")]
        with patch("txconsul.agent.snapshots.bucket.Bucket", lambda *_: Mock(location="s3://b/")):
            storages = storages_of(settings({"backup_destinations": {"aws_storage": blocks}}))
        self.assertEqual([storage.location for storage in storages], ["s3://b/", "s3://b/ (2)"])

    def test_destinations(self) -> None:
        """
        Each block of C{backup_destinations} adds a destination, with the usual defaults for omitted keys. A bucket with
        an access key ID but no secret key is a configuration error.
        """
        buckets = [{"s3_bucket": "one", "s3_enable_kms": True}, {"s3_bucket": "two", "s3_key_prefix": ""}]
        lists = {"local_storage": [{"path": "/a"}, {"path": "/b"}], "aws_storage": buckets}
        configured = settings({"backup_destinations": lists, "local_storage": {"path": "/c"}})
        self.assertEqual(configured.directories, ["/c", "/a", "/b"])
        self.assertEqual(
            [(one.s3_bucket, one.s3_key_prefix, one.s3_enable_kms) for one in configured.buckets],
            [("one", "consul-snapshot", True), ("two", "", False)],
        )
        half = {"backup_destinations": {"aws_storage": [{"s3_bucket": "one", "access_key_id": "id"}]}}
        error = self.assertRaises(ConfigurationError, settings, half)
        self.assertIn("aws_storage[0].access_key_id and secret_access_key must be set together", str(error))

    def test_missingLibrary(self) -> None:
        """S3 needs botocore. The error says how to install it."""
        hidden = {name: None for name in sys.modules if name.partition(".")[0] == "botocore"}
        with patch.dict(sys.modules, {**hidden, "botocore": None}):
            error = self.assertRaises(StorageFailed, storages_of, settings({"aws_storage": {"s3_bucket": "b"}}))
        self.assertIn("S3 needs the library botocore: pip install botocore", str(error))


class DirectoryTests(SynchronousTestCase):
    """A directory."""

    def setUp(self) -> None:
        self.path = self.mktemp()
        os.makedirs(self.path)
        self.directory = Directory(self.path)

    def test_files(self) -> None:
        """A file is written, read, renamed and deleted. Only its owner may read it."""
        os.makedirs(os.path.join(self.path, "other"))
        self.directory.put("a", iter([b"one", b"", b"two"]))
        with self.directory.read("a") as file:
            self.assertEqual(file.read(), b"onetwo")
        self.assertEqual(os.stat(file.name).st_mode & 0o777, 0o600)
        self.directory.rename("a", "b")
        self.assertEqual(self.directory.sizes(), {"b": 6})
        self.directory.delete("b")
        self.assertEqual(self.directory.sizes(), {})

    def test_unusable(self) -> None:
        """C{check} refuses a path that is missing or is a file, with an error that names the path."""
        for path in (os.path.join(self.path, "none"), __file__):
            error = self.assertRaises(StorageFailed, Directory(path).check)
            self.assertEqual(str(error), f"{os.path.abspath(path)} is no directory, and the agent does not create it")

    def test_full(self) -> None:
        """The error of a full disk has its cause, and no descriptor stays open."""

        class Full(Files):
            """There is no space."""

            closed = 0

            def write(self, descriptor: int, data: bytes | memoryview, offset: int) -> int:
                """Fail."""
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

            def close(self, descriptor: int) -> None:
                """Count."""
                self.closed += 1
                super().close(descriptor)

        files = Full()
        error = self.assertRaises(OSError, Directory(self.path, files).put, "a", iter([b"one"]))
        self.assertIn("No space left on device", str(error))
        self.assertEqual(files.closed, 1)
