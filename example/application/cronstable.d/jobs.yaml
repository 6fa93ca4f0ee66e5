jobs:
  - name: ship
    command: flask ship
    schedule: "* * * * *"
    executionTimeout: 10m
    environment: {PGAPPNAME: ship}
