"""
Archives in S3, against moto's server. L{tests.interop.clouds.test_bucket} runs this module by L{tests.real.isolation}.
Elsewhere, the tests are skipped.
"""

import os
import subprocess
import sys
from typing import Any
from unittest.mock import Mock, patch
from urllib.request import Request, urlopen

from twisted.internet import reactor
from twisted.internet.threads import deferToThread
from twisted.trial.unittest import TestCase

from tests.agent.snapshots.configuring import settings
from tests.real.isolation import require_isolation
from tests.waiting import eventually
from txconsul.agent.snapshots.archive_names import ArchiveNames
from txconsul.agent.snapshots.bucket import Bucket
from txconsul.agent.snapshots.schedule import Archiving
from txconsul.agent.snapshots.storage import StorageFailed
from txconsul.testing import TestServer

NAMES = ArchiveNames("dc1")
ADDRESS = "127.31.0.1"
KEYS = {"access_key_id": "an-id", "secret_access_key": "a-secret"}


class BucketTests(TestCase):
    """A bucket named C{backups}."""

    async def start(self) -> str:
        """Start the storage. @return: its URL."""
        from moto.server import ThreadedMotoServer

        server = ThreadedMotoServer(ADDRESS, 0, verbose=False)
        server.start()
        self.addCleanup(server.stop)
        host, port = server.get_host_and_port()
        reset = Request(f"http://{host}:{port}/moto-api/reset", method="POST")
        self.addCleanup(lambda: urlopen(reset).close())  # the mock's state is global
        return f"http://{host}:{port}"

    async def setUp(self) -> None:
        """Create the bucket."""
        require_isolation()
        from botocore.session import Session

        self.endpoint = await self.start()
        self.s3 = Session().create_client(
            "s3",
            endpoint_url=self.endpoint,
            region_name="us-east-1",
            aws_access_key_id=KEYS["access_key_id"],
            aws_secret_access_key=KEYS["secret_access_key"],
        )
        await deferToThread(self.s3.create_bucket, Bucket="backups")

    def keys(self, **more: Any) -> dict[str, Any]:
        """The settings of the storage."""
        required = {"s3_bucket": "backups", "s3_region": "us-east-1", "s3_endpoint": self.endpoint}
        return {**required, "s3_force_path_style": True, **KEYS, **more}

    def bucket(self, **more: Any) -> Bucket:
        """The storage with these settings."""
        return Bucket(settings({"aws_storage": self.keys(**more)}).buckets[0])

    def stored(self) -> list[str]:
        """All keys of the bucket."""
        return [found["Key"] for found in self.s3.list_objects_v2(Bucket="backups").get("Contents", ())]

    def test_objects(self) -> None:
        """
        An object is written, read, renamed and deleted. Objects that are not directly under the prefix are neither
        listed nor deleted.
        """
        self.s3.put_object(Bucket="backups", Key="other", Body=b"")
        self.s3.put_object(Bucket="backups", Key="consul-snapshot/below/it", Body=b"")
        bucket = self.bucket()
        self.assertEqual(bucket.sizes(), {})
        bucket.put("a", iter([b"one", b"two"]))
        with bucket.read("a") as file:
            self.assertEqual(file.read(), b"onetwo")
            self.assertEqual(os.fstat(file.fileno()).st_nlink, 0)
        bucket.rename("a", "b")
        self.assertEqual(bucket.sizes(), {"b": 6})
        self.assertIn("consul-snapshot/b", self.stored())
        bucket.delete("b")
        self.assertEqual(self.stored(), ["consul-snapshot/below/it", "other"])

    def test_abortedCopy(self) -> None:
        """A copy that reports no error, but leaves no object or a short one, fails. Only the original stays."""
        bucket = self.bucket()
        bucket.put("a", iter([b"archive"]))
        for copy in (Mock(), lambda **fields: self.s3.put_object(Bucket="backups", Key=fields["Key"], Body=b"arch")):
            with bucket._use_client() as client:
                client.copy_object = copy
            self.assertIn("was not completed", str(self.assertRaises(StorageFailed, bucket.rename, "a", "b")))
            self.assertEqual(bucket.sizes(), {"a": 7})

    def test_options(self) -> None:
        """The prefix may be empty or have slashes, and objects can be encrypted."""
        for prefix, key in (("", "a"), ("/x/y/", "x/y/a")):
            self.bucket(s3_key_prefix=prefix, s3_server_side_encryption=True).put("a", iter([b"1"]))
            self.assertEqual(self.s3.head_object(Bucket="backups", Key=key)["ServerSideEncryption"], "AES256")
        kms = self.bucket(s3_enable_kms=True, s3_kms_key="a-key", s3_force_path_style=True)
        kms.put("a", iter([b"1"]))
        kms.rename("a", "b")
        found = self.s3.head_object(Bucket="backups", Key="consul-snapshot/b")
        self.assertEqual(found["ServerSideEncryption"], "aws:kms")
        self.assertIn(found["SSEKMSKeyId"], ("a-key", "arn:aws:kms:a-key"))

    def versions(self, bucket: str = "backups") -> list[str]:
        """The name of each version and delete marker."""
        listed = self.s3.list_object_versions(Bucket=bucket)
        keys = [one["Key"] for kind in ("Versions", "DeleteMarkers") for one in listed.get(kind, ())]
        return sorted(key.removeprefix("consul-snapshot/") for key in keys)

    def archive(self, bucket: Bucket, *times: int) -> list[str]:
        """Store archives as the schedule does, and keep two. @return: the problems."""
        archiving = Archiving(bucket, NAMES, Mock(), 2)
        for taken in times:
            bucket.put(NAMES.name(taken, ".unproven"), iter([b"archive"]))
            bucket.rename(NAMES.name(taken, ".unproven"), NAMES.name(taken))
        return archiving.clean(max(times))

    def test_versions(self) -> None:
        """Nothing is left of old archives. The versions of other files and of recent archives stay."""
        self.s3.put_bucket_versioning(Bucket="backups", VersioningConfiguration={"Status": "Enabled"})
        bucket = self.bucket()
        for name in ("notes", NAMES.name(1), NAMES.name(4)):
            bucket.put(name, iter([b"deleted by a user"]))
            self.s3.delete_object(Bucket="backups", Key=f"consul-snapshot/{name}")
        self.assertEqual(self.archive(bucket, 2, 3, 5), [])
        self.assertEqual(self.versions(), [*map(NAMES.name, (3, 4, 4, 5)), "notes", "notes"])

    def test_refused(self) -> None:
        """Errors name the bucket and the cause, but no secret."""
        error = self.assertRaises(StorageFailed, self.bucket(s3_bucket="none").sizes)
        self.assertIn("bucket none: An error occurred (NoSuchBucket)", str(error))
        error = self.assertRaises(StorageFailed, self.bucket(s3_endpoint=f"http://{ADDRESS}:1").put, "a", iter([b"1"]))
        self.assertIn("Could not connect to the endpoint URL", str(error))
        self.assertNotIn("a-secret", str(error))
        error = self.assertRaises(StorageFailed, self.bucket, s3_endpoint=f"{ADDRESS}:9000")
        self.assertEqual(str(error), f"s3_endpoint {ADDRESS}:9000 must begin with https:// or http://")
        error = self.assertRaises(StorageFailed, self.bucket(s3_endpoint="http://").sizes)
        self.assertIn("Invalid endpoint", str(error))
        error = self.assertRaises(StorageFailed, self.bucket, s3_region="")
        self.assertIn("the region is missing", str(error))
        error = self.assertRaises(StorageFailed, self.bucket(access_key_id="", secret_access_key="").sizes)
        self.assertIn("Unable to locate credentials", str(error))

    def test_laterCredentials(self) -> None:
        """Credentials that were missing at first are found later."""
        bucket = self.bucket(access_key_id="", secret_access_key="")
        self.assertRaises(StorageFailed, bucket.sizes)
        with patch.dict(os.environ, {f"AWS_{name.upper()}": value for name, value in KEYS.items()}):
            self.assertEqual(bucket.sizes(), {})

    async def test_server(self) -> None:
        """
        A server stores a verified snapshot in the bucket, and C{snapshot restore} restores it. The agent's
        configuration and metrics routes do not show the bucket's credentials.
        """
        server = await TestServer(
            reactor, {"snapshot_agent": {"backup_destinations": {"aws_storage": [self.keys()]}}}
        ).start()
        self.addCleanup(server.stop)

        async def proved() -> bool:
            return [key.endswith(".snap") for key in await deferToThread(self.stored)] == [True]

        await eventually(proved, pause=0.5)
        (key,) = await deferToThread(self.stored)
        self.assertEqual(len(NAMES.times({key.removeprefix("consul-snapshot/"): 1})), 1)
        path = self.mktemp()
        with open(path, "wb") as file:
            file.write(self.s3.get_object(Bucket="backups", Key=key)["Body"].read())
        await server.request("PUT", "/v1/kv/later", "1")
        program = [sys.executable, "-m", "txconsul", "snapshot", "restore", f"-http-addr={server.url}", path]
        restored = await deferToThread(subprocess.run, program, capture_output=True, text=True)
        self.assertEqual((restored.stdout, restored.stderr), ("Restored snapshot\n", ""))
        self.assertEqual((await server.request("GET", "/v1/kv/later")).status, 404)
        for route in ("/v1/agent/self", "/v1/agent/metrics"):
            shown = (await server.request("GET", route)).body
            self.assertNotIn(b"a-secret", shown)
            self.assertNotIn(b"an-id", shown)
