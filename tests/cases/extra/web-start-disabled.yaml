id: start-disabled
source: house rule
kind: web
like: start-forbidden-overlap
input:
  how: http
  job: {command: 'true', schedule: '@yearly', enabled: false}
  requests:
  - {request: POST /jobs/JOB/start, status: 409}
  - {request: POST /jobs/JOB/cancel, status: 409}
  - {request: POST /jobs/nope/start, status: 404}
expected: {}
why: A disabled job is not started, and the response gives the reason.
