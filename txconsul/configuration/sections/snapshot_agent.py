"""
C{snapshot_agent}: snapshots that the leader takes on a schedule.

The keys are those of the files for Consul Enterprise's C{consul snapshot agent}, so such a file works here. Consul's
own agents accept this block too, and ignore it.

Source: Consul's documentation of that command.
"""

import os
from collections.abc import Mapping
from typing import Annotated, Any

import msgspec

from txconsul.configuration.merged_values import MergedValues
from txconsul.configuration.setting_declaration import Section, Type, Unsigned, setting
from txconsul.configuration.value_types import BOOL, STRING, BlockKind, BlockList

_SCHEDULE, _AWS = "snapshot_agent.snapshot.", "snapshot_agent.aws_storage."
_LOCAL_LIST, _AWS_LIST = (f"snapshot_agent.backup_destinations.{kind}_storage" for kind in ("local", "aws"))
_KEY_PREFIX = "consul-snapshot"


class S3Storage(msgspec.Struct, frozen=True, kw_only=True):
    """One block C{aws_storage}. The fields have the names of its keys."""

    s3_bucket: str = ""
    s3_region: str = ""
    s3_endpoint: str = ""
    s3_key_prefix: str = _KEY_PREFIX
    s3_force_path_style: bool = False
    s3_server_side_encryption: bool = False
    s3_enable_kms: bool = False
    s3_kms_key: str = ""
    access_key_id: str = ""
    secret_access_key: str = ""
    session_token: str = ""


_S3_BLOCK = BlockKind(
    {field.name: BOOL if field.type is bool else STRING for field in msgspec.structs.fields(S3Storage)}
)


class SnapshotAgent(Section, frozen=True, kw_only=True):
    """The schedule, and where the archives go: to all C{buckets} and C{directories}."""

    interval: float = setting(
        "Interval between scheduled snapshots; 0 disables them.", default="1h", key=f"{_SCHEDULE}interval"
    )
    retain: Unsigned = setting("Number of snapshots to keep; 0: all.", default=30, key=f"{_SCHEDULE}retain")
    scratch_path: str = setting(
        "Directory for temporary files of uploads to S3.",
        key=f"{_SCHEDULE}local_scratch_path",
        otherwise="the system's",
    )
    path: str = setting(
        "Directory that the leader writes scheduled snapshots to.", key="snapshot_agent.local_storage.path"
    )
    bucket: str = setting(
        "S3 bucket that the leader writes scheduled snapshots to, instead of a directory.", key=f"{_AWS}s3_bucket"
    )
    region: str = setting("Region of the bucket.", key=f"{_AWS}s3_region", otherwise="found as by the AWS CLI")
    endpoint: str = setting("URL of an S3-compatible storage service.", key=f"{_AWS}s3_endpoint", otherwise="AWS")
    key_prefix: str = setting(
        "Prefix of the archives' keys in the bucket. A slash is appended.",
        default=_KEY_PREFIX,
        key=f"{_AWS}s3_key_prefix",
    )
    path_style: bool = setting(
        "Put the bucket's name into the path of URLs, not into the host name.", key=f"{_AWS}s3_force_path_style"
    )
    encrypted: bool = setting("Let S3 encrypt the archives with its own keys.", key=f"{_AWS}s3_server_side_encryption")
    kms: bool = setting("Let S3 encrypt the archives with a key of AWS KMS.", key=f"{_AWS}s3_enable_kms")
    kms_key: str = setting("ID of the KMS key.", key=f"{_AWS}s3_kms_key", otherwise="the account's key for S3")
    access_key_id: str = setting(
        "ID of the access key for S3.", key=f"{_AWS}access_key_id", otherwise="found as by the AWS CLI"
    )
    secret_access_key: str = setting("Secret of the access key for S3.", key=f"{_AWS}secret_access_key")
    session_token: str = setting("Session token, if the access key is temporary.", key=f"{_AWS}session_token")
    local_destinations: Annotated[
        tuple[Mapping[str, str], ...], Type(BlockList(BlockKind({"path": STRING})), MergedValues.strings)
    ] = setting("Directories for scheduled snapshots: a list of blocks with a `path`.", key=_LOCAL_LIST)
    aws_destinations: Annotated[tuple[Mapping[str, Any], ...], Type(BlockList(_S3_BLOCK), MergedValues.strings)] = (
        setting("Buckets for scheduled snapshots: a list of blocks with the keys of `aws_storage`.", key=_AWS_LIST)
    )

    @staticmethod
    def derive_fields(values: MergedValues) -> dict[str, object]:
        key = f"{_SCHEDULE}interval"
        seconds = values.duration(key)
        values.add_error_if(
            seconds < 0 or 0 < seconds < 1, key, f"{key} cannot be {values.string(key)}. Must be 0 or at least 1s"
        )
        blocks = [(_AWS, values.mapping(_AWS[:-1]))]
        blocks += [(f"{_AWS_LIST}[{number}].", block) for number, block in enumerate(values.get(_AWS_LIST) or ())]
        for prefix, block in blocks:
            values.add_error_if(
                bool(block.get("access_key_id")) != bool(block.get("secret_access_key")),
                f"{prefix}access_key_id",
                f"{prefix}access_key_id and secret_access_key must be set together",
            )
        for key, required in ((_LOCAL_LIST, "path"), (_AWS_LIST, "s3_bucket")):
            for number, block in enumerate(values.get(key) or ()):
                values.warn_if(not block.get(required), f"{key}[{number}] gets no snapshots: it has no {required}")
        return {}

    @property
    def directories(self) -> list[str]:
        """The paths of all local destinations. As in Consul, C{aws_storage} replaces C{local_storage} beside it."""
        paths = ["" if self.bucket else self.path, *[block.get("path", "") for block in self.local_destinations]]
        return [*{os.path.abspath(path): path for path in paths if path}.values()]  # each only once

    @property
    def buckets(self) -> list[S3Storage]:
        """All destinations in S3."""
        single = S3Storage(
            s3_bucket=self.bucket,
            s3_region=self.region,
            s3_endpoint=self.endpoint,
            s3_key_prefix=self.key_prefix,
            s3_force_path_style=self.path_style,
            s3_server_side_encryption=self.encrypted,
            s3_enable_kms=self.kms,
            s3_kms_key=self.kms_key,
            access_key_id=self.access_key_id,
            secret_access_key=self.secret_access_key,
            session_token=self.session_token,
        )
        unique = dict.fromkeys([single, *[S3Storage(**block) for block in self.aws_destinations]])
        return [bucket for bucket in unique if bucket.s3_bucket]
