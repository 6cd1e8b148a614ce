"""Helpers for the tests and benchmarks that run real processes. Read cluster.py first."""
