"""Print one job for each line of customers.txt. JSON is also YAML."""

import json
from pathlib import Path

jobs = [
    {
        "name": f"invoice-{customer}",
        "command": ["flask", "invoice", customer],
        "schedule": "H 2 * * *",
        "enabled": "${BILLING}",
        "tags": ["billing"],
    }
    for customer in Path("customers.txt").read_text().split()
]
print(json.dumps({"jobs": jobs}, indent=2))
