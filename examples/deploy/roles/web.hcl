Policies          = ["shop-read"]
ServiceIdentities = [{ ServiceName = "web" }]
