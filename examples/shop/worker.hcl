key "shop/apples" { policy = "write" }
key "shop/leader" { policy = "write" }
session_prefix "" { policy = "write" }
