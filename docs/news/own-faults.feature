The doctor of an agent says that it was removed (`removed-agent`), or that its `advertise_addr` is wrong (`wrong-address`).
