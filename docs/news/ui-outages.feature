In an outage, the web UI names the cause and its beginning within ten seconds, falls back to stale reads, and says how old its data are. Each of its requests has a time limit.
