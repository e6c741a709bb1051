"""Runs conformance scenarios against a client's driver, real nodes and a fault-injecting proxy."""
