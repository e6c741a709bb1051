"""Tests that a node stays within its memory limit, and that finished work leaves little."""
