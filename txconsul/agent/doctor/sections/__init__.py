"""The sections of an agent's report for the doctor. See L{txconsul.agent.doctor.reporter.ReportSection}."""
