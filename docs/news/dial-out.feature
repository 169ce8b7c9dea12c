A datacenter behind NAT can join without any open port: start its servers with `--dial-out`.
