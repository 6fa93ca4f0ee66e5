apiVersion: v2
name: cronstable
description: A cron daemon whose replicas agree on who runs each occurrence
type: application
version: 3.0.0
appVersion: "3.0.0"
kubeVersion: ">=1.25.0-0"
