"""
The table of all steps of ordinary life.

To add the harmless twin of a fault, write a function that gets the operator and a datacenter, and give it a row. It
finds a working cluster, does what an operator or a client may do, and need not wait for the end: the world does.
"""

from collections.abc import Callable
from typing import NamedTuple

from simulation.ordinary import data, neighbours, pauses, reboots, servers, slowness
from simulation.ordinary.operator import OrdinaryOperator, OrdinarySetup
from simulation.ordinary.site import OrdinaryDatacenter


class OrdinaryStep(NamedTuple):
    """
    @ivar weight: how often it is drawn, compared with the others.
    @ivar needs: what a world must be for it: C{open} or C{secured}, and C{single} or C{federated}.
    """

    run: Callable[[OrdinaryOperator, OrdinaryDatacenter], None]
    weight: float = 1.0
    needs: tuple[str, ...] = ()

    def fits(self, setup: OrdinarySetup) -> bool:
        """Return whether a world can have this step."""
        security = "secured" if setup.security == "secured" else "open"
        return {*self.needs} <= {security, "federated" if len(setup.sizes) > 1 else "single"}


#: By the names of their functions. A step needs an open cluster if it changes a node's name, copies files of another
#: machine, or founds a cluster by its settings: a secured cluster admits such agents only by an invitation, as in
#: C{restore_on_new_servers}. It needs a single datacenter if its DNS name or addresses go to a new cluster: the other
#: datacenter would rightly join that one, as a rebuilt datacenter of the same name.
STEPS = {
    step.run.__name__: step
    for step in (
        OrdinaryStep(servers.replace_one_by_one, 3),
        OrdinaryStep(servers.replace_at_once),
        OrdinaryStep(servers.shrink),
        OrdinaryStep(servers.grow),
        OrdinaryStep(servers.empty_each_server),
        OrdinaryStep(servers.use_read_replica),
        OrdinaryStep(servers.change_role, 0.5),
        OrdinaryStep(servers.rebuild_or_rename),
        OrdinaryStep(servers.start_client_from_image, 0.5, needs=("open",)),
        OrdinaryStep(servers.restart_one),
        OrdinaryStep(servers.restart_in_turn),
        OrdinaryStep(servers.restart_all),
        OrdinaryStep(servers.restart_at_other_addresses, 2),
        OrdinaryStep(servers.recreate_container, needs=("open",)),
        OrdinaryStep(servers.move_peers_of_cut_off_server),
        OrdinaryStep(servers.transfer_leadership, 0.5),
        OrdinaryStep(servers.move_data_directory),
        OrdinaryStep(servers.switch_one_off_for_weeks),
        OrdinaryStep(servers.switch_all_off_for_weeks, 0.5),
        OrdinaryStep(data.write_much, 2),
        OrdinaryStep(data.restore_snapshot, 2),
        OrdinaryStep(data.restore_single_server, needs=("open",)),
        OrdinaryStep(data.delete_raft_folder),
        OrdinaryStep(data.rebuild_on_former_server, needs=("open",)),
        OrdinaryStep(data.restore_into_new_federation, needs=("open", "federated")),
        OrdinaryStep(data.put_back_copy, 0.5),
        OrdinaryStep(data.restore_on_new_servers, 2),
        OrdinaryStep(data.recover_alone),
        OrdinaryStep(data.recover_with_peers_file, 0.5),
        OrdinaryStep(data.rotate_secrets, 0.5, needs=("secured",)),
        OrdinaryStep(data.promote_secondary, 2, needs=("federated",)),
        OrdinaryStep(data.accept_empty_primary, needs=("open", "federated")),
        OrdinaryStep(data.replace_secondary, needs=("federated",)),
        OrdinaryStep(neighbours.found_neighbour),
        OrdinaryStep(neighbours.move_to_new_cluster, 2, needs=("single",)),
        OrdinaryStep(neighbours.move_to_old_addresses, needs=("single",)),
        OrdinaryStep(neighbours.cut_off_client_during_move, needs=("single",)),
        OrdinaryStep(neighbours.restart_servers_during_move, needs=("single",)),
        OrdinaryStep(neighbours.return_beside_neighbour),
        OrdinaryStep(neighbours.take_over_neighbour, 0.5),
        OrdinaryStep(neighbours.practise_restore),
        OrdinaryStep(slowness.slow_disks, 2),
        OrdinaryStep(slowness.stay_idle, 0.5),
        OrdinaryStep(slowness.hand_over_on_slow_disks, 0.5),
        OrdinaryStep(slowness.slow_links),
        OrdinaryStep(slowness.slow_client_link),
        OrdinaryStep(slowness.slow_wan, 3, needs=("federated",)),
        OrdinaryStep(slowness.give_up_during_restart),
        OrdinaryStep(slowness.restart_application, 0.5),
        OrdinaryStep(pauses.pause_client, 0.5),
        OrdinaryStep(reboots.reboot_among_many, 0.25, needs=("open",)),  # thirty agents with TLS take too long
    )
}
