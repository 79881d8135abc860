apiVersion: v2
name: kvorum
description: A sharded, replicated key-value store for Redis clients
type: application
version: 0.7.0
