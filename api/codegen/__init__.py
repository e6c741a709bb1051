"""Generates the types and plain calls of the client libraries from `api/openapi.json`."""
