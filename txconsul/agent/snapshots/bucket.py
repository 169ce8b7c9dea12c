"""
A bucket of Amazon S3, or of a storage that is compatible with it.

The library botocore finds the credentials as AWS's tools do, unless they are configured.

Source: Amazon's S3 API reference.
"""

from __future__ import annotations

import hashlib
import os
import tempfile
from base64 import b64encode
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from functools import cached_property
from typing import TYPE_CHECKING

from txconsul.agent.snapshots.storage import StorageFailed
from txconsul.configuration.sections.snapshot_agent import S3Storage

if TYPE_CHECKING:
    from botocore.client import BaseClient

#: Timeouts of a request in seconds, and the number of attempts.
_CONNECT_SECONDS, _READ_SECONDS, _ATTEMPTS = 10, 60, 3
_PIECE_BYTES = 1 << 20
#: L{Bucket.purge} ends after this many locked files. It starts with the oldest, so the rest is probably locked too.
_LOCKED_MAX = 10


class Bucket:
    """See L{Storage<txconsul.agent.snapshots.storage.Storage>}. Objects appear whole, and are on the disk then."""

    def __init__(self, settings: S3Storage, scratch_path: str = "") -> None:
        """
        @param scratch_path: the directory for temporary files; empty for the system's.
        @raise StorageFailed: botocore is missing, or a setting is missing or invalid.
        """
        try:
            from botocore.session import Session
        except ImportError:
            raise StorageFailed(
                "S3 needs the library botocore, which txconsul's extra 'aws' installs: pip install 'txconsul[aws]'"
            ) from None
        if settings.s3_endpoint and not settings.s3_endpoint.lower().startswith(("http://", "https://")):
            raise StorageFailed(f"s3_endpoint {settings.s3_endpoint} must begin with https:// or http://")
        self._settings = settings
        self._has_versions = False
        self._session = Session()
        # Some compatible storages refuse the checksums that newer releases of botocore add. All accept Content-MD5.
        for name in ("request_checksum_calculation", "response_checksum_validation"):
            self._session.set_config_variable(name, "when_required")
        self._region = (
            settings.s3_region or os.environ.get("AWS_REGION") or self._session.get_config_variable("region") or ""
        )
        if not self._region:
            raise StorageFailed("the region is missing: set s3_region, AWS_REGION, or region in ~/.aws/config")
        if scratch_path and not os.path.isdir(scratch_path):
            raise StorageFailed(f"local_scratch_path {scratch_path} is no directory")
        self._scratch = scratch_path or None
        self._prefix = f"{settings.s3_key_prefix.strip('/')}/".lstrip("/")
        self.location = f"s3://{settings.s3_bucket}/{self._prefix}"
        self._encryption: dict[str, str] = {}
        if settings.s3_enable_kms:
            self._encryption["ServerSideEncryption"] = "aws:kms"
            if settings.s3_kms_key:
                self._encryption["SSEKMSKeyId"] = settings.s3_kms_key
        elif settings.s3_server_side_encryption:
            self._encryption["ServerSideEncryption"] = "AES256"

    @cached_property
    def _client(self) -> BaseClient:
        from botocore.config import Config

        settings = self._settings
        config = Config(
            connect_timeout=_CONNECT_SECONDS,
            read_timeout=_READ_SECONDS,
            retries={"total_max_attempts": _ATTEMPTS, "mode": "standard"},
            defaults_mode="legacy",  # the mode "auto" asks a metadata address for the region
            s3={"addressing_style": "path" if settings.s3_force_path_style else "auto"},
        )
        return self._session.create_client(
            "s3",
            region_name=self._region,
            endpoint_url=settings.s3_endpoint or None,
            aws_access_key_id=settings.access_key_id or None,
            aws_secret_access_key=settings.secret_access_key or None,
            aws_session_token=settings.session_token or None,
            config=config,
        )

    @contextmanager
    def _use_client(self) -> Iterator[BaseClient]:
        """Provide the S3 client, and convert its errors to L{StorageFailed}."""
        from botocore.exceptions import BotoCoreError, ClientError, NoCredentialsError

        try:
            yield self._client
        except (BotoCoreError, ClientError, ValueError) as error:  # the last is for an invalid URL
            if isinstance(error, NoCredentialsError):  # a client looks for them only when it is made
                vars(self).pop("_client", None)
            raise StorageFailed(f"bucket {self._settings.s3_bucket}: {error}") from error

    def _location_of(self, name: str) -> dict[str, str]:
        return {"Bucket": self._settings.s3_bucket, "Key": self._prefix + name}

    def sizes(self) -> Mapping[str, int]:
        """See L{Storage<txconsul.agent.snapshots.storage.Storage>}. Only of objects directly below the prefix."""
        with self._use_client() as client:
            pages = client.get_paginator("list_objects_v2").paginate(
                Bucket=self._settings.s3_bucket, Prefix=self._prefix, Delimiter="/"
            )
            return {
                item["Key"].removeprefix(self._prefix): item["Size"]
                for page in pages
                for item in page.get("Contents", ())
            }

    def put(self, name: str, pieces: Iterable[bytes]) -> None:
        """See L{Storage<txconsul.agent.snapshots.storage.Storage>}. S3 wants to know the size first."""
        checksum = hashlib.md5(usedforsecurity=False)  # a bucket with Object Lock refuses an object without one
        with tempfile.TemporaryFile(dir=self._scratch) as file:
            for piece in pieces:
                file.write(piece)
                checksum.update(piece)
            file.seek(0)
            with self._use_client() as client:
                client.put_object(
                    **self._location_of(name),
                    Body=file,
                    ContentMD5=b64encode(checksum.digest()).decode(),
                    **self._encryption,
                )

    @contextmanager
    def read(self, name: str) -> Iterator[str]:
        """See L{Storage<txconsul.agent.snapshots.storage.Storage>}."""
        with tempfile.NamedTemporaryFile(dir=self._scratch, prefix="txconsul-") as file:
            with self._use_client() as client:
                for piece in client.get_object(**self._location_of(name))["Body"].iter_chunks(_PIECE_BYTES):
                    file.write(piece)
            file.flush()
            yield file.name

    def rename(self, old: str, new: str) -> None:
        """See L{Storage<txconsul.agent.snapshots.storage.Storage>}."""
        with self._use_client() as client:
            client.copy_object(**self._location_of(new), CopySource=self._location_of(old), **self._encryption)
        self.delete(old)

    def delete(self, name: str) -> None:
        """See L{Storage<txconsul.agent.snapshots.storage.Storage>}."""
        with self._use_client() as client:
            self._has_versions = client.delete_object(**self._location_of(name)).get("DeleteMarker", False)

    def purge(self, is_obsolete: Callable[[str], bool]) -> None:
        """
        See L{Storage<txconsul.agent.snapshots.storage.Storage>}. Versions under Object Lock stay until a later call.
        Only a bucket in which L{delete} has left a marker needs the permissions for versions.
        """
        if not self._has_versions:
            return
        with self._use_client() as client:
            locked = 0
            for name, versions in sorted(self._versions_of_deleted(client).items()):
                if is_obsolete(name) and not all(self._delete_version(client, name, id) for id in versions):
                    locked += 1
                    if locked == _LOCKED_MAX:
                        return

    def _versions_of_deleted(self, client: BaseClient) -> dict[str, list[str]]:
        """The IDs of the versions of each deleted file. Its delete markers come last, so that it never reappears."""
        versions, markers = [], []
        for page in client.get_paginator("list_object_versions").paginate(
            Bucket=self._settings.s3_bucket, Prefix=self._prefix, Delimiter="/"
        ):
            versions += page.get("Versions", ())
            markers += page.get("DeleteMarkers", ())
        ids: dict[str, list[str]] = {marker["Key"]: [] for marker in markers if marker["IsLatest"]}
        for version in versions + markers:
            if version["Key"] in ids:
                ids[version["Key"]].append(version["VersionId"])
        return {key.removeprefix(self._prefix): of_key for key, of_key in ids.items()}

    def _delete_version(self, client: BaseClient, name: str, id: str) -> bool:
        """Delete one version of an object. Return False if Object Lock protects it."""
        from botocore.exceptions import ClientError

        try:
            client.delete_object(**self._location_of(name), VersionId=id)
        except ClientError as error:
            # Amazon has the same error code for a lock and for a missing permission. "WORM" is MinIO's word.
            if not any(words in str(error).lower() for words in ("object lock", "worm")):
                raise
            return False
        return True
