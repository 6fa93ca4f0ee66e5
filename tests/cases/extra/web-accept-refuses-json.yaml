id: accept-refuses-json
source: house rule
kind: web
like: no-accept-header
input:
  how: http
  requests:
  - {request: GET /job-set-id, headers: {Accept: 'application/json;q=0, text/plain'}, status: 200, type: text/plain}
  - {request: GET /job-set-id, headers: {Accept: 'text/plain, application/json'}, status: 200, type: application/json}
expected: {}
why: A weight of zero excludes the media type.
