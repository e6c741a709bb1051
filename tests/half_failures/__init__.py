"""Tests and measures clusters of real processes in which one node or all nodes half fail."""
