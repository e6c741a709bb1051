"""Checks the Helm chart under a real Kubernetes control plane. See ../README.md."""
