id: cross-origin-other-port-refused
source: house rule
kind: web
like: cross-origin-post-refused
input:
  how: http
  job: {command: 'true', schedule: '@yearly'}
  requests:
  - {request: POST /jobs/JOB/start, headers: {Origin: 'http://127.0.0.1:1'}, status: 403}
  - {request: POST /jobs/JOB/start, headers: {Origin: 'http://HOST'}, status: 200, has: {started: JOB}}
expected: {}
why: Another port of the same host is another origin. The page's own origin is allowed.
