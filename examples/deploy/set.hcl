Name      = "shop"
KeyPrefix = "shop/"
