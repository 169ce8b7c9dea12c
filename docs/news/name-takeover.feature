With `invite create -take-over-after`, a new client agent takes over the node name of one that has left or is silent, as autoscaling groups need.
