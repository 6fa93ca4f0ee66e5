id: webhook-json-broken-template
source: house rule
kind: report
like: webhook-json-escaping
input:
  job:
    command: echo out; exit 1
    captureStdout: true
  body: '{"unquoted": {{ stdout }}}'
expected:
  body_is_valid_json: true
  log_names:
  - job loud
  - '`body`'
why: The alert is sent even if its template is broken.
