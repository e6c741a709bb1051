"""Checks the Helm chart in a real Kubernetes cluster on one kernel. See ../README.md."""
