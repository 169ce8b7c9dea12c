`txconsul connect ca replace-key -distrust` locks out all present certificates of the mesh, such as those of a leaked token, as soon as the agents have renewed theirs.
