The help pages no longer list `-namespace` and `-partition`, which commands still accept.
