id: start-queue-full
source: house rule
kind: web
like: start-forbidden-overlap
input:
  how: http
  job: {command: exec sleep 60, schedule: '@yearly', concurrencyPolicy: Queue}
  requests:
  - {request: POST /jobs/JOB/start, status: 200}
  - {request: POST /jobs/JOB/start, status: 200}
  - {request: POST /jobs/JOB/start, status: 409}
  - {request: POST /jobs/JOB/cancel, status: 200}
expected: {}
why: One run is queued, and the next request is refused.
