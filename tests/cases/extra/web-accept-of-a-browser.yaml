id: accept-of-a-browser
source: house rule
kind: web
like: no-accept-header
input:
  how: http
  requests:
  - request: GET /status
    headers: {Accept: 'text/html,application/xhtml+xml,*/*;q=0.8'}
    status: 200
    type: text/plain
expected: {}
why: A browser accepts any type, so it gets the default format.
