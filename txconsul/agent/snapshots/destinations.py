"""The storages of scheduled snapshots, from the configuration. botocore is imported only if a bucket is among them."""

from __future__ import annotations

from txconsul.agent.snapshots.storage import Directory, Storage
from txconsul.configuration.sections.snapshot_agent import SnapshotAgent


def storages_of(settings: SnapshotAgent) -> list[Storage]:
    """
    The configured storages. Nothing is sent or written yet.

    @raise StorageFailed: one cannot be used on this machine.
    """
    if not settings.interval:
        return []
    storages: list[Storage] = [Directory(path) for path in settings.directories]
    if settings.buckets:
        from txconsul.agent.snapshots.bucket import Bucket

        storages += [Bucket(bucket, settings.scratch_path) for bucket in settings.buckets]
    return storages
