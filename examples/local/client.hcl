# The client agent in docs/walk-through.md. On a machine of its own, it does not need this file.
node_name = "client1"
data_dir  = "data/client"
bind_addr = "127.0.0.1"
ports {
  serf_lan = 18301
  http     = 18350
  https    = 18351
  grpc     = 18352
  dns      = 18360
}
