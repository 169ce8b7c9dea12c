The alert rules in `contrib/prometheus` cover absent servers, full disks and every background job.
