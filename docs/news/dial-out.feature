A datacenter behind NAT can join without any open port, also for calls in the mesh: start its servers with `--dial-out`.
