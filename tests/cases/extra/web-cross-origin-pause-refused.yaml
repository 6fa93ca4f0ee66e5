id: cross-origin-pause-refused
source: house rule
kind: web
like: cross-origin-post-refused
input:
  how: http
  job: {command: 'true', schedule: '@yearly'}
  requests:
  - {request: POST /jobs/JOB/pause, headers: {Origin: 'null'}, status: 403}
  - {request: GET /jobs/JOB, headers: {Origin: 'null'}, status: 200, has: {paused: null}}
expected: {}
why: A sandboxed frame has the origin null. It may read, but may not pause a job.
