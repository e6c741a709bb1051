apiVersion: v2
name: coracle
description: A coordination service with locks, elections, queues and keys
version: 0.1.8
appVersion: 0.1.8
