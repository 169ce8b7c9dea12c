`GET /v1/txconsul/timeline` has the elections, failed and joined members, findings, restores and changed checks of the last day, and the requests, errors and commit time of the last hour.
