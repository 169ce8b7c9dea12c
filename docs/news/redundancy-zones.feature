Redundancy zones: with `autopilot.redundancy_zone_tag`, each zone has one voter, and its other servers stand by. A tag that an earlier release has stored acts only when it is set again.
