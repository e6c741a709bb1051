"""Checks that ordinary programs keep working through faults, without being restarted."""
