# The server of dc2 in docs/walk-through.md. On a machine of its own, it does not need this file.
node_name = "server2"
data_dir  = "data/dc2"
bind_addr = "127.0.0.1"
ports {
  server   = 18200
  serf_lan = 18201
  serf_wan = 18202
  http     = 18250
  https    = 18251
  grpc     = 18252
  dns      = 18260
}
