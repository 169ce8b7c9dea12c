"""
Archives in MinIO. L{tests.interop.clouds.test_bucket} runs this module by L{tests.real.isolation}.
Elsewhere, the tests are skipped.
"""

import os
import subprocess
from urllib.error import URLError
from urllib.request import urlopen

from twisted.internet.threads import deferToThread

from tests.interop.clouds import bucket_cases
from tests.waiting import eventually

PORT = 9000
#: The key that encrypts objects: its name, and 32 bytes in base64.
ENCRYPTION = f"a-key:{'A' * 43}="


class MinioTests(bucket_cases.BucketTests):
    """The same tests with a real program."""

    async def start(self) -> str:
        """See L{bucket_cases.BucketTests.start}."""
        directory = os.path.abspath(self.mktemp())
        where = f"{bucket_cases.ADDRESS}:{PORT}"
        keys = bucket_cases.KEYS
        environment = {
            **os.environ,
            "MINIO_ROOT_USER": keys["access_key_id"],
            "MINIO_ROOT_PASSWORD": keys["secret_access_key"],
            "MINIO_KMS_SECRET_KEY": ENCRYPTION,
        }
        with open(f"{directory}.log", "wb") as log:
            words = ["minio", "server", "--address", where, directory]
            program = subprocess.Popen(words, env=environment, stdout=log, stderr=log)

        def end() -> None:
            program.kill()
            program.wait()

        self.addCleanup(end)

        def runs() -> bool:
            try:
                return urlopen(f"http://{where}/minio/health/ready").status == 200  # type: ignore[no-any-return]
            except URLError:
                return False

        await eventually(lambda: deferToThread(runs), pause=0.1)
        return f"http://{where}"

    def test_objectLock(self) -> None:
        """Archives are stored in a bucket with Object Lock. Locked versions are deleted when their lock has ended."""
        self.s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
        rule = {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 1}}
        self.s3.put_object_lock_configuration(
            Bucket="locked", ObjectLockConfiguration={"ObjectLockEnabled": "Enabled", "Rule": rule}
        )
        bucket, name = self.bucket(s3_bucket="locked"), bucket_cases.NAMES.name
        self.assertEqual(self.archive(bucket, 1, 2, 3), [])
        self.assertEqual([*bucket.sizes()], [name(2), name(3)])
        self.assertIn(name(1), self.versions("locked"))
        for version in self.s3.list_object_versions(Bucket="locked")["Versions"]:
            which = {"Bucket": "locked", "Key": version["Key"], "VersionId": version["VersionId"]}
            self.s3.put_object_retention(**which, Retention={}, BypassGovernanceRetention=True)
        self.assertEqual(self.archive(bucket, 4), [])
        self.assertEqual(self.versions("locked"), [name(3), name(4), name(4, ".unproven"), name(4, ".unproven")])
