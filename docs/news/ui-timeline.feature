The web UI groups findings under their causes, and shows the doctor's probes, a timeline of the last day, charts of the last hour, all datacenters with their links, and flapping checks.
