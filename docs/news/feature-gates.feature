The feature gates of Consul 2.1 can be listed and set, by `/v1/operator/features`, `operator feature` and `feature_gates.bootstrap`; each says whether txconsul has its feature.
