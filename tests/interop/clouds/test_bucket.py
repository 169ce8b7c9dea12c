"""Archives in S3: the tests of C{bucket_cases} and C{minio_cases}."""

import shutil

from twisted.trial.unittest import SkipTest, SynchronousTestCase

from tests import long_search
from tests.real.isolation import run_isolated


class IsolatedTests(SynchronousTestCase):
    """They pass where no other machine can be reached."""

    def test_mock(self) -> None:
        """The tests of C{bucket_cases} pass against moto, a mock of S3."""
        run_isolated(self, "tests.interop.clouds.bucket_cases", "botocore", "moto")

    @long_search
    def test_minio(self) -> None:
        """The tests of C{minio_cases} pass against a MinIO server."""
        if shutil.which("minio") is None:
            raise SkipTest("minio is not installed: script/conda-packages")
        run_isolated(self, "tests.interop.clouds.minio_cases", "botocore")
