id: webhook-on-success-only
source: house rule
kind: report
like: webhook-on-failure-only
input:
  config: webhook under onSuccess only
  runs:
  - failure
  - success
expected:
  posts: 1
why: Each hook reports only its own event.
