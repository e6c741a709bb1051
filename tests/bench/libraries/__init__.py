"""Measures what applications get from the client libraries with default settings."""
