Agents accept the configuration keys of Consul 1.22 to 2.1, tokens can have names, and `services imported-services` lists what peers export.
