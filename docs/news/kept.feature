Programs that only call in the mesh keep working after a reboot while the servers are down. So do their settings, if they are read with `?kept`, `consistency="kept"` or `kv get -kept`.
