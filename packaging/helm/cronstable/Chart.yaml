apiVersion: v2
name: cronstable
description: A cron daemon whose replicas agree on who runs each occurrence
type: application
version: 3.1.0
appVersion: "3.1.0"
kubeVersion: ">=1.25.0-0"
