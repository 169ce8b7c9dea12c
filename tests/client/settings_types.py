"""Classes of settings that the client fills from keys."""

from dataclasses import dataclass, field
from datetime import timedelta
from enum import Enum
from pathlib import Path
from typing import Annotated, Any

import msgspec
from pydantic import AliasChoices, BaseModel, ConfigDict, Field, SecretStr, field_validator


class Colour(Enum):
    RED = "r"
    BLUE = "b"


@dataclass
class Database:
    host: str
    port: Annotated[int, msgspec.Meta(gt=0)] = 5432
    timeout: timedelta | None = None

    def __post_init__(self) -> None:
        if self.host.startswith("bad"):
            raise ValueError(f"{self.host!r} is no host")
        if self.host.startswith("bug"):
            raise KeyError(self.host)


class Cache(msgspec.Struct, rename="kebab", forbid_unknown_fields=True):
    max_age: timedelta = timedelta(0)


class Login(BaseModel):
    user: str = Field(alias="user-name")
    password: SecretStr = SecretStr("")
    retries: int = Field(1, gt=0, validation_alias=AliasChoices("retries", "tries"))

    @field_validator("password")
    @classmethod
    def is_long(cls, password: SecretStr) -> SecretStr:
        if len(password) < 8:
            raise ValueError(f"{password.get_secret_value()} is too short")
        return password


@dataclass
class Settings:
    workers: int = 4
    debug: bool = False
    hosts: list[str] = field(default_factory=list)
    colour: Colour | None = None
    root: Path | None = None
    database: Database | None = None
    replicas: dict[str, Database] = field(default_factory=dict)
    cache: Cache | None = None
    login: Login | None = None
    extra: Any = None


class Model(BaseModel):
    model_config = ConfigDict(arbitrary_types_allowed=True, strict=True)
    workers: int = 4
    debug: bool = False
    hosts: list[str] = []
    colour: Colour | None = None
    root: Path | None = None
    database: Database | None = None
    replicas: dict[str, Database] = {}
    cache: Cache | None = None
    login: Login | None = None
    extra: Any = None
