Agents with `external_checks` share the checks of nodes without an agent, as consul-esm does, and the UI and the doctor name checks that nothing runs.
