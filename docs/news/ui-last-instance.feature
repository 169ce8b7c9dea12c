The web UI warns before the last instance of a service that gets requests goes into maintenance or is deregistered.
