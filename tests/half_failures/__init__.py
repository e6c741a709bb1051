"""Tests and measures clusters of real processes in which one node half fails."""
