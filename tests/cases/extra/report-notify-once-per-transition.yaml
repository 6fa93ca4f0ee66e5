id: notify-once-per-transition
source: house rule
kind: report
like: webhook-on-failure-only
input:
  action: one node elects itself, then stops
expected:
  subjects:
  - became the leader
  - is no longer the leader
why: Each transition sends exactly one message.
