service "shop" { policy = "write" }
service "stock" { policy = "read" }
node_prefix "" { policy = "read" }
key_prefix "shop/settings/" { policy = "read" }
