"""The sections of an agent's report for the doctor. See L{txconsul.features.doctor.reports.reporter.ReportSection}."""
