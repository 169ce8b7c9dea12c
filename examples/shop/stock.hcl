service "stock" { policy = "write" }
key "shop/apples" { policy = "write" }
