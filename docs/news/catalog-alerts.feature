The shipped Prometheus alerts report a failed agent and a service without a healthy instance, from the new gauges `health.failed_agents` and `health.failed_services`.
