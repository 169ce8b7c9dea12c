"""Datacenters, their certificates and the files of their agents, made without any agent."""

from random import Random

from msgspec.structs import replace

from tests.leader.secure.founded import NOW, caller, founding, id_of, key_of
from txconsul.agent.secure.agent_file import AgentFile
from txconsul.agent.secure.start import with_founding
from txconsul.connect.ca.agents_authority import credentials_for, sign_agent
from txconsul.connect.ca.certificate_parsing import read_certificate
from txconsul.records.secure.cluster import CLIENT, SERVER, KnownDatacenter
from txconsul.records.secure.invitation import Invitation

INVITATION = Invitation(
    addresses=("a:1",), datacenter="dc1", domain="consul", fingerprint="root", role=CLIENT, secret="secret"
)


def first_file():
    """Return the file of the server that founds C{dc1}."""
    return with_founding(AgentFile(node_name="s1", node_id=id_of("s1"), private_key=key_of("s1")), founding(), "dc1")


def cluster_of(name, seed="", others=(), **authority):
    """Return the record of a datacenter that knows these others."""
    cluster = founding(name, seed).cluster
    known = tuple(KnownDatacenter(authority=other.authority) for other in others)
    return replace(cluster, authority=replace(cluster.authority, **authority), datacenters=known)


def credentials_of(cluster):
    """Return what a server of a datacenter knows."""
    return credentials_for(cluster, SERVER, "", "dc1", "", "", ())


def chain_of(cluster, role=SERVER, name="a"):
    """Return the certificate of an agent, and its root."""
    certificate = sign_agent(cluster, role, name, caller(name).public_key, (), NOW, Random(1).randbytes)
    return [read_certificate(certificate), read_certificate(cluster.authority.roots[-1])]
