# The server of dc1 in README and docs/walk-through.md. On a machine of its own, it does not need this file.
node_name = "server1"
data_dir  = "data/dc1"
bind_addr = "127.0.0.1"
ports {
  server   = 18100
  serf_lan = 18101
  serf_wan = 18102
  http     = 18150
  https    = 18151
  grpc     = 18152
  dns      = 18160
}
