"""What the doctor must say about each kind of fault. A test fails if a simulation has a fault that is not here."""

from enum import Enum, auto


class Expectation(Enum):
    """The rules about failed requests and about the end of findings apply to every fault. This adds to them."""

    #: The first finding names its machine or link, even if no request fails.
    NAMED = auto()
    #: It does so if requests fail or the fault tolerance is lowered. That depends on the seed.
    NAMED_IF_HARMFUL = auto()
    #: There is no finding while it lasts.
    HARMLESS = auto()
    #: It is a procedure that ends by itself, so it cannot last for a minute.
    TRANSIENT = auto()


def _table(**names: str) -> dict[str, Expectation]:
    return {name: Expectation[key.upper()] for key, words in names.items() for name in words.split()}


#: By simulation and fault.
EXPECTATIONS = {
    "agents": _table(
        named="kill power_cut pause_leader pause_any full_disk failing_disk shift_clock move isolate isolate_leader "
        "split cut_datacenters",
        named_if_harmful="kill_at_syncs bad_network slow_disk cut_one_way bridge",
        transient="leave force_leave remove_peer transfer_leadership add_agent switch_replica",
    ),
    "nodes": _table(transient="replace_client swap_client_ids replace_server restore_first"),
    "datacenters": _table(
        named="silent_link one_way_link silent_datacenter",
        named_if_harmful="silent_server",
        harmless="slow_link nothing",
        transient="rolling_restart new_addresses restore empty_primary promotion",
    ),
    "outages": _table(
        named="down silent leaderless power_failure kill full hanging",
        harmless="good deny churn idle",
        transient="replaced cannot_sign stop revoke deregister",
    ),
    "secured": _table(
        named="kill power_failure off suspended cut_off",
        transient="stop calm rotate_gossip_keys rotate_authority replace_client replace_server",
    ),
    "production": _table(
        named="hanging_disk hanging_leader_disk hanging_disks expired_certificate wrong_certificate "
        "deleted_agent_token deleted_service_token missing_gossip_key wrong_gossip_key blocked_udp",
        named_if_harmful="blocked_rpc_port",
        harmless="little_loss little_delay short_pause",
    ),
}
