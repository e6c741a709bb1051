"""Compares the client libraries with `api/openapi.json`."""
