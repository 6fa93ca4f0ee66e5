{
  "jobs": [
    {
      "name": "invoice-acme",
      "command": [
        "flask",
        "invoice",
        "acme"
      ],
      "schedule": "H 2 * * *",
      "enabled": "${BILLING}",
      "tags": [
        "billing"
      ]
    },
    {
      "name": "invoice-globex",
      "command": [
        "flask",
        "invoice",
        "globex"
      ],
      "schedule": "H 2 * * *",
      "enabled": "${BILLING}",
      "tags": [
        "billing"
      ]
    }
  ]
}
