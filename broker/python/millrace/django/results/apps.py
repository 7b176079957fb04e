"""The application that has the table of results."""

from django.apps import AppConfig


class ResultsConfig(AppConfig):
    name = "millrace.django.results"
    label = "millrace_results"
    verbose_name = "Millrace"
