"""The storages of scheduled snapshots, from the configuration. botocore is imported only if a bucket is among them."""

from __future__ import annotations

from txconsul.agent.snapshots.storage import Directory, Storage, StorageFailed, check_directory
from txconsul.configuration.sections.snapshot_agent import SnapshotAgent


def storages_of(settings: SnapshotAgent) -> list[Storage]:
    """
    The configured storages. No destination is accessed yet.

    @raise StorageFailed: a setting is invalid, or a library is missing.
    """
    if not settings.interval:
        return []
    storages: list[Storage] = [Directory(path) for path in settings.directories]
    if settings.buckets:
        from txconsul.agent.snapshots.bucket import Bucket

        storages += [Bucket(bucket, settings.scratch_path) for bucket in settings.buckets]
    locations = [storage.location for storage in storages]
    for index, storage in enumerate(storages):
        if earlier := locations[:index].count(storage.location):  # two services may have buckets with the same name
            storage.location += f" ({earlier + 1})"
    return storages


def problems_of(settings: SnapshotAgent) -> list[str]:
    """Return why the configured directories cannot be written. This blocks while one of them hangs."""
    scratch = [settings.scratch_path] if settings.scratch_path and settings.buckets else []
    problems = []
    for path in [*settings.directories, *scratch] if settings.interval else ():
        try:
            check_directory(path)
        except StorageFailed as error:
            problems.append(str(error))
    return problems
