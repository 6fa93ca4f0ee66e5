# Plans that once broke a rule. A written plan stays the same when the generator changes.
#
#   python -m tests.seeded --seeds 17 --print-plan                # an entry for this file
#   python -m tests.seeded --case "the log is lost" --verbose     # the timeline of an entry

a frozen leader returns with several results:
  setup: log
  seed: 0
  machines: ab
  jobs:
    - {name: first, period: 30, offset: 20, lasts: 8.0}
    - {name: second, period: 30, offset: 20, lasts: 8.0}
    - {name: third, period: 30, offset: 20, lasts: 8.0}
    - {name: fourth, period: 30, offset: 20, lasts: 8.0}
    - {name: fifth, period: 30, offset: 20, lasts: 8.0}
  events:
    - {kind: freeze, at: 22.0, length: 25.0}

a clock jumps forward before the downtime is settled:
  setup: single
  seed: 892
  machines: a
  jobs:
    - {name: tick, period: 2, offset: 1}
    - {name: outlast, period: 6, offset: 5, retries: 3, delay: 4.0, fails: always}
  events:
    - {kind: clock, at: 11.06, length: 11.49, amount: -31536000}
    - {kind: kill, at: 22.52, length: 9.56, cue: failing}
    - {kind: state-lossy, at: 29.43, length: 37.83}

a fast clock dates the checkpoint of a new job:
  setup: single
  seed: 928
  machines: a
  jobs:
    - {name: outlast, period: 6, retries: 3, delay: 4.0, fails: always}
  events:
    - {kind: all-down, at: 16.66, length: 0.98, cue: failed}
    - {kind: boot-clock, at: 17.12, length: 2.69, amount: 25, variant: true}
    - {kind: stop, at: 19.09, length: 16.76, cue: failing, variant: true}

a new log's window holds an old time of a Forbid job:
  setup: both
  seed: 951
  machines: abc
  jobs:
    - {name: long, period: 5, offset: 4, overlap: Forbid, lasts: 12.5}
  events:
    - {kind: cancel, at: 23.25, length: 16.48, target: follower, job: long}
    - {kind: all-down, at: 32.51, length: 1.01, cue: append}
    - {kind: new-store, at: 40.14, length: 3.14, variant: true}
    - {kind: all-down, at: 42.47, length: 14.06, cue: append}

the release of a retry's lock fails:
  setup: both
  seed: 958
  machines: ab
  jobs:
    - {name: doomed, period: 15, offset: 4, retries: 2, delay: 1.0, lasts: 1.0, fails: always}
  events:
    - {kind: state-lossy, at: 19.61, length: 16.03, target: all}
    - {kind: state-lossy, at: 46.75, length: 6.87}
    - {kind: state-lossy, at: 65.6, length: 43.35}

only the state store has heard of a job:
  setup: both
  seed: 884
  machines: ab
  jobs:
    - {name: tick, period: 1}
    - {name: plot, period: 3, on_missed: run-all}
  events:
    - {kind: redeploy, at: 16.35, length: 4.312, job: plot, edit: disable, undo: 11.08}
    - {kind: full, at: 24.92, length: 15.13}
    - {kind: redeploy, at: 39.73, length: 5.201, variant: true, job: flaky, edit: add, undo: 11.715}

a slow clock makes the newest rows look like old ones:
  setup: single
  seed: 1072
  machines: a
  jobs:
    - {name: tick, period: 1}
  events:
    - {kind: boot-clock, at: 20.24, length: 1.02, amount: -25}
    - {kind: boot-clock, at: 30.53, length: 2.93, amount: -25, variant: true}

a rollback forgets the end of a run:
  setup: both
  seed: 1079
  machines: ab
  jobs:
    - {name: rare, period: 60, offset: 16, lasts: 3.0}
  events:
    - {kind: rollback, at: 16.55, length: 8.11}
    - {kind: state-outage, at: 26, length: 14, target: all}
    - {kind: drain, at: 28, length: 14, variant: true}

a report is delivered while its daemon writes a handover note:
  setup: log
  seed: 1124
  machines: ab
  jobs:
    - {name: long, period: 5, offset: 1, lasts: 12.5}
    - {name: broken, period: 6, offset: 4, alert: true, lasts: 3.0, fails: always}
  events:
    - {kind: stop, at: 60.3, length: 32.97, cue: failed}

the log is full twice within a minute:
  setup: log
  seed: 1089
  machines: ab
  jobs:
    - {name: tick, period: 2, offset: 1}
  events:
    - {kind: no-room, at: 14.81, length: 16.77}
    - {kind: no-room, at: 49.22, length: 27.39}

a retry ends before its failure is reported:
  setup: both
  seed: 1096
  machines: ab
  jobs:
    - {name: flaky, period: 30, offset: 12, retries: 2, delay: 7.0, lasts: 1.5, fails: first}
  events:
    - {kind: all-down, at: 12.32, length: 42.27, cue: append, variant: true}

a run ends on a drained node while the leader is away:
  setup: log
  seed: 1315
  machines: ab
  jobs:
    - {name: long, period: 60, offset: 25, lasts: 4.5}
  events:
    - {kind: drain, at: 25, length: 55, variant: true}
    - {kind: log-outage, at: 28.5, length: 45, variant: true}

the log is lost after early starts:
  setup: log
  seed: 55
  machines: ab
  jobs:
    - {name: tick, period: 2}
  events:
    - {kind: clock, at: 20, length: 3, amount: 25}
    - {kind: new-store, at: 26, length: 1}

a trim without a record takes the list of jobs:
  setup: log
  seed: 1356
  machines: ab
  jobs:
    - {name: tick, period: 3, offset: 2}
    - {name: doomed, period: 15, offset: 8, retries: 2, delay: 4.0, lasts: 1.0, fails: always}
    - {name: flaky, period: 30, offset: 2, retries: 2, delay: 7.0, lasts: 1.5, fails: first}
    - {name: long, period: 10, offset: 8, overlap: Forbid, lasts: 4.5}
    - {name: gated, period: 5, offset: 4, gated: true}
  events:
    - {kind: redeploy, at: 12.88, length: 10.787, target: follower, job: gated, edit: disable, undo: 15.705}
    - {kind: redeploy, at: 35.25, length: 10.57, job: flaky, edit: disable, undo: 15.55}
    - {kind: boot-clock, at: 39.65, length: 2.59, target: follower, amount: 2, job: tick}
    - {kind: stop, at: 42.36, length: 54.17, cue: failed}
    - {kind: no-room, at: 50.95, length: 28.25, target: follower, variant: true}

a full log has no room for the starts of its claims:
  setup: log
  seed: 1393
  machines: ab
  jobs:
    - {name: tick, period: 2, offset: 1}
    - {name: gated, period: 5, offset: 3, gated: true}
    - {name: local, period: 6, offset: 5, policy: EveryNode}
    - {name: once, period: 120, offset: 92, on_missed: run-once}
    - {name: doomed, period: 15, offset: 11, retries: 2, delay: 4.0, alert: true, lasts: 1.0, fails: always}
    - {name: each, period: 5, offset: 3, on_missed: run-all}
  events:
    - {kind: drain, at: 13.42, length: 55.08, target: follower, variant: true}
    - {kind: drain, at: 34.72, length: 3.38, target: follower, variant: true}
    - {kind: drain, at: 13.47, length: 2.73, target: follower}
    - {kind: full, at: 12.61, length: 11.23, target: follower, variant: true}
    - {kind: full, at: 27.71, length: 9.27, variant: true}
    - {kind: full, at: 33.19, length: 38.22, target: follower, variant: true}
    - {kind: full, at: 51.15, length: 7.12, target: follower}
    - {kind: full, at: 66.21, length: 55.93}

a new log begins under a fast clock:
  setup: log
  seed: 1403
  machines: ab
  jobs:
    - {name: tick, period: 1}
    - {name: flaky, period: 20, offset: 7, retries: 2, lasts: 1.5, fails: first}
    - {name: local, period: 10, offset: 1, policy: EveryNode, fails: waves}
    - {name: prefer, period: 3, policy: PreferLeader}
    - {name: outlast, period: 6, offset: 2, retries: 3, delay: 4.0, fails: always}
    - {name: plot, period: 3, on_missed: run-all}
  events:
    - {kind: drain, at: 24.95, length: 3.2, target: follower}
    - {kind: drain, at: 20.64, length: 3.17, variant: true}
    - {kind: pause, at: 13.54, length: 15.56, job: tick}
    - {kind: rollback, at: 16.81, length: 8.93, variant: true}
    - {kind: clock, at: 25.97, length: 8.86, amount: 3600, variant: true}
    - {kind: new-store, at: 27.19, length: 1.13, target: follower, variant: true}
    - {kind: new-store, at: 32.65, length: 33.21, target: follower}
    - {kind: kill, at: 74.53, length: 7.39, cue: append, variant: true}

a slow clock loads a job that the log lacks:
  setup: log
  seed: 1423
  machines: ab
  jobs:
    - {name: tick, period: 2, offset: 1}
    - {name: outlast, period: 6, retries: 3, delay: 4.0, fails: always}
    - {name: broken, period: 10, offset: 2, alert: true, lasts: 3.0, fails: always}
    - {name: doomed, period: 30, offset: 1, retries: 2, delay: 1.0, alert: true, lasts: 1.0, fails: always}
    - {name: gated, period: 5, offset: 1, gated: true}
  events:
    - {kind: drain, at: 18.5, length: 9.24}
    - {kind: drain, at: 11.97, length: 59.63, variant: true}
    - {kind: drain, at: 17.51, length: 12.93, target: follower, variant: true}
    - {kind: full, at: 15.2, length: 53.38}
    - {kind: boot-clock, at: 18.46, length: 55.69, amount: -3600, variant: true, job: gated}
    - {kind: stop, at: 51.81, length: 0.98, cue: failed}

a stop outlasts early starts:
  setup: single
  seed: 1470
  machines: a
  jobs:
    - {name: tick, period: 2}
    - {name: rare, period: 60, offset: 28, alert: true, alert_on_missed: true}
    - {name: local, period: 10, offset: 8, policy: EveryNode}
    - {name: gated, period: 5, gated: true}
    - {name: long, period: 10, offset: 4, overlap: Forbid, lasts: 12.5}
    - {name: each, period: 15, offset: 10, on_missed: run-all, lasts: 0.4}
    - {name: once, period: 10, offset: 7, on_missed: run-once, alert: true, alert_on_missed: true}
  events:
    - {kind: boot-clock, at: 23.6, length: 2.66, amount: 3600, job: tick}
    - {kind: boot-clock, at: 25.97, length: 13.87, target: follower, amount: 25, job: rare}
    - {kind: boot-clock, at: 56.82, length: 15.59, target: follower, amount: 2, job: long}
    - {kind: stop, at: 67.3, length: 15.43, cue: failing}

a rollback brings trimmed records back:
  setup: both
  seed: 1505
  machines: ab
  jobs:
    - {name: tick, period: 3}
    - {name: gated, period: 5, offset: 3, gated: true}
    - {name: prefer, period: 4, offset: 1, policy: PreferLeader}
    - {name: flaky, period: 12, offset: 3, retries: 2, lasts: 1.5, fails: first}
    - {name: outlast, period: 10, offset: 6, policy: EveryNode, retries: 3, delay: 4.0, fails: always}
    - {name: plot, period: 10, offset: 3, retries: 1, delay: 8.0, alert: true, lasts: 0.5, fails: always}
  events:
    - {kind: cancel, at: 12.69, length: 58.89, variant: true, job: flaky}
    - {kind: cancel, at: 13.98, length: 14.27, variant: true, job: flaky}
    - {kind: cancel, at: 18.57, length: 2.91, target: follower, job: flaky}
    - {kind: state-outage, at: 14.17, length: 16.59}
    - {kind: kill, at: 15.17, length: 8.59, cue: failed, variant: true}
    - {kind: rollback, at: 73.2, length: 13.47}
    - {kind: rollback, at: 73.45, length: 45.31, target: follower, variant: true}

a daemon is killed while an early occurrence waits:
  setup: single
  seed: 1002
  machines: a
  jobs:
    - {name: orders, period: 15, offset: 12, on_missed: run-all, delay: 4.0, alert: true, flow: true, pool: {name: db, limit: 1}, lasts: 2.25}
    - {name: users, period: 15, offset: 12, on_missed: run-all, delay: 1.0, alert: true, alert_on_missed: true, flow: true, pool: {name: db, limit: 1}, lasts: 1.35}
    - {name: report, period: 15, offset: 12, inherits: true, overlap: Forbid, on_missed: run-all, delay: 1.0, alert: true, alert_on_missed: true, flow: true, after: [[users, success]], lasts: 4.0, fails: always}
    - {name: cleanup, period: 15, offset: 12, inherits: true, overlap: Queue, on_missed: run-all, alert: true, flow: true, pool: {name: db, limit: 1}, after: [[users, success], [report, success]], lasts: 1.35}
    - {name: digest, period: 30, offset: 20, delay: 1.0, alert: true, flow: true, after: [[orders, failure]], lasts: 4.0}
    - {name: archive, period: 15, offset: 12, inherits: true, overlap: Queue, on_missed: run-all, delay: 4.0, alert: true, alert_on_missed: true, flow: true, pool: {name: db, limit: 1}, after: [[users, success], [report, success]], lasts: 2.25}
    - {name: solo, period: 6, offset: 5, on_missed: run-all, retries: 1, alert: true, flow: true, pool: {name: db, limit: 1}, lasts: 0.36, fails: first}
    - {name: tick, period: 20}
  events:
    - {kind: clock, at: 20.02, length: 37.61, amount: -25, variant: true}
    - {kind: kill, at: 40.87, length: 8.0, cue: append, variant: true}
    - {kind: clock, at: 30.97, length: 9.31, amount: -31536000, variant: true}
    - {kind: clock, at: 52.61, length: 9.5, amount: 25}
    - {kind: clock, at: 71.53, length: 1.09, amount: 2}
    - {kind: kill, at: 72.53, length: 1.16, cue: failing, variant: true}

a daemon resumes saved waits and stops at once:
  setup: single
  seed: 1054
  machines: a
  jobs:
    - {name: orders, period: 20, offset: 7, delay: 1.0, alert: true, alert_on_missed: true, flow: true, pool: {name: net, limit: 1}}
    - {name: users, period: 20, offset: 7, overlap: Forbid, retries: 1, delay: 1.0, alert: true, flow: true, pool: {name: db, limit: 2, max_wait: 3}, lasts: 4.0, fails: first}
    - {name: stock, period: 20, offset: 7, alert: true, alert_on_missed: true, flow: true, pool: {name: net, limit: 1}, lasts: 0.7}
    - {name: prices, period: 20, offset: 7, retries: 2, delay: 4.0, alert: true, alert_on_missed: true, flow: true, pool: {name: db, limit: 2, max_wait: 3}, fails: waves}
    - {name: report, period: 20, offset: 4, overlap: Forbid, delay: 1.0, alert: true, flow: true, pool: {name: db, limit: 2, max_wait: 3}, after: [[stock, failure]], lasts: 2.5}
    - {name: cleanup, period: 20, offset: 7, inherits: true, delay: 4.0, alert: true, alert_on_missed: true, flow: true, pool: {name: db, limit: 2, max_wait: 3}, after: [[users, success]], lasts: 0.7}
    - {name: digest, period: 60, offset: 7, alert: true, alert_on_missed: true, flow: true, pool: {name: db, limit: 2, max_wait: 3}, after: [[stock, success], [cleanup, success]], lasts: 6.5}
    - {name: archive, period: 20, offset: 4, inherits: true, delay: 4.0, alert: true, flow: true, pool: {name: db, limit: 2, max_wait: 3}, after: [[report, failure]], lasts: 6.5}
    - {name: tick, period: 2}
  events:
    - {kind: redeploy, at: 16.54, length: 11.746, target: follower, variant: true, job: users, edit: command, undo: 16.39}
    - {kind: redeploy, at: 49.42, length: 0.721, job: stock, edit: disable, undo: 8.515}
    - {kind: redeploy, at: 61.56, length: 5.754, target: follower, variant: true, job: prices, edit: remove, undo: 12.11}
    - {kind: redeploy, at: 63.45, length: 10.871, variant: true, job: digest, edit: reschedule, undo: 15.765}
    - {kind: redeploy, at: 67.82, length: 11.564, job: archive, edit: reschedule}

a retry starts during an outage that outlasts its claim:
  setup: both
  seed: 3055
  machines: ab
  jobs:
    - {name: orders, period: 10, offset: 1, overlap: Queue, rerun: true, retries: 1, delay: 1.0, alert: true, alert_on_missed: true, flow: true, lasts: 0.7, fails: always}
    - {name: users, period: 10, offset: 1, overlap: Forbid, on_missed: run-all, delay: 4.0, alert: true, alert_on_missed: true, flow: true, pool: {name: db, limit: 1, max_wait: 8}}
    - {name: report, period: 10, offset: 1, inherits: true, on_missed: run-all, retries: 1, alert: true, flow: true, after: [[orders, success]], lasts: 4.0, fails: always}
    - {name: cleanup, period: 60, offset: 10, overlap: Forbid, delay: 4.0, alert: true, alert_on_missed: true, flow: true, pool: {name: db, limit: 1, max_wait: 8}, after: [[orders, success], [report, success]]}
    - {name: digest, period: 10, offset: 4, on_missed: run-all, retries: 2, delay: 1.0, alert: true, flow: true, pool: {name: db, limit: 1, max_wait: 8}, after: [[orders, success]], fails: first}
    - {name: local, period: 6, offset: 3, policy: EveryNode, on_missed: run-all, delay: 4.0, alert: true, alert_on_missed: true, flow: true, pool: {name: db, limit: 1, max_wait: 8}, lasts: 6.5}
    - {name: tick, period: 20}
  events:
    - {kind: rerun, at: 61.18, length: 0, variant: true, job: orders}
    - {kind: rerun, at: 30, length: 0, job: digest}
    - {kind: rerun, at: 62.23, length: 0, job: report}
    - {kind: cancel, at: 22.38, length: 8.47, job: local}
    - {kind: cancel, at: 64.57, length: 13.32, job: local}
    - {kind: cancel, at: 24.15, length: 27.33, job: local}
    - {kind: state-outage, at: 21.8, length: 37.69, target: all, cue: append}
    - {kind: freeze, at: 64.22, length: 30.36}

a newer run of a parent ends the retry that a stopped leader left:
  setup: both
  seed: 3002
  machines: ab
  jobs:
    - {name: orders, period: 10, offset: 8, policy: PreferLeader, retries: 2, delay: 1.0, alert: true, flow: true, pool: {name: db, limit: 1}, lasts: 1.28, fails: waves}
    - {name: users, period: 10, offset: 8, policy: PreferLeader, on_missed: run-all, rerun: true, retries: 2, delay: 4.0, alert: true, alert_on_missed: true, flow: true, pool: {name: db, limit: 1}, lasts: 0.22, fails: waves}
    - {name: report, period: 10, offset: 8, inherits: true, overlap: Queue, on_missed: run-all, retries: 1, delay: 1.0, alert: true, flow: true, pool: {name: net, limit: 3}, after: [[orders, always], [users, failure]], fails: first}
    - {name: cleanup, period: 10, offset: 8, inherits: true, delay: 4.0, alert: true, alert_on_missed: true, flow: true, pool: {name: db, limit: 1}, after: [[users, success]], lasts: 1.28}
    - {name: solo, period: 6, offset: 1, policy: PreferLeader, overlap: Forbid, on_missed: run-all, delay: 4.0, alert: true, alert_on_missed: true, flow: true, pool: {name: db, limit: 1}, lasts: 0.13}
    - {name: tick, period: 3}
  events:
    - {kind: stop, at: 18.36, length: 32}
    - {kind: rolling, at: 26.37, length: 1.64, target: follower, job: solo, edit: reschedule, gap: 4}
    - {kind: receiver, at: 51.87, length: 14.4}
    - {kind: kill, at: 62.84, length: 11.27, variant: true}
    - {kind: redeploy, at: 60.4, length: 8.463, job: report, edit: when}
    - {kind: rolling, at: 64.81, length: 3, target: follower, job: report, edit: add, gap: 4}

an occurrence is sent back to wait just after its claim:
  setup: both
  seed: 147
  machines: abc
  jobs:
    - {name: orders, period: 10, offset: 1, delay: 1.0, alert: true, flow: true, pool: {name: db, limit: 2}}
    - {name: users, period: 10, offset: 1, retries: 1, alert: true, flow: true, pool: {name: db, limit: 2}, lasts: 0.7, fails: waves}
    - {name: stock, period: 10, offset: 1, overlap: Queue, delay: 1.0, alert: true, alert_on_missed: true, flow: true, lasts: 1.5, fails: waves}
    - {name: prices, period: 10, offset: 1, delay: 1.0, alert: true, alert_on_missed: true, flow: true, lasts: 4.0}
    - {name: report, period: 10, offset: 1, inherits: true, retries: 2, delay: 4.0, alert: true, flow: true, pool: {name: db, limit: 2}, after: [[prices, success], [orders, success], [stock, success]], lasts: 0.7, fails: first}
    - {name: cleanup, period: 10, offset: 1, inherits: true, delay: 4.0, alert: true, alert_on_missed: true, flow: true, after: [[prices, success], [users, success]]}
    - {name: solo, period: 4, offset: 3, retries: 1, delay: 4.0, alert: true, flow: true, pool: {name: db, limit: 2}, lasts: 1.2, fails: always}
    - {name: tick, period: 20}
  events:
    - {kind: rerun, at: 30, length: 0, variant: true, job: report}
    - {kind: rerun, at: 32.99, length: 0, variant: true, job: report}
    - {kind: rerun, at: 56.62, length: 0, job: report}
    - {kind: drain, at: 57.4, length: 3.27}
    - {kind: drain, at: 34.0, length: 6.9, target: follower}
    - {kind: drain, at: 12.16, length: 7.79, variant: true}
    - {kind: full, at: 10.15, length: 16.34, target: follower, variant: true}
    - {kind: kill, at: 34.61, length: 3.36, cue: failing}
    - {kind: full, at: 36.02, length: 14.29}
    - {kind: kill, at: 41.68, length: 2.91, cue: failed, variant: true}
    - {kind: full, at: 61.55, length: 0.96, variant: true}
    - {kind: kill, at: 65.58, length: 12.63, cue: failed}

a child looks for its parent before the saved waits are back:
  setup: single
  seed: 143
  machines: a
  jobs:
    - {name: orders, period: 30, offset: 23, overlap: Queue, on_missed: run-all, delay: 4.0, alert: true, flow: true, pool: {name: db, limit: 3, max_wait: 3}, lasts: 4.0}
    - {name: users, period: 30, offset: 23, on_missed: run-all, retries: 2, delay: 4.0, alert: true, alert_on_missed: true, flow: true, lasts: 6.5, fails: always}
    - {name: stock, period: 30, offset: 23, on_missed: run-all, delay: 4.0, alert: true, alert_on_missed: true, flow: true, pool: {name: db, limit: 3, max_wait: 3}, lasts: 1.5}
    - {name: prices, period: 30, offset: 23, on_missed: run-all, alert: true, flow: true, pool: {name: net, limit: 2}, lasts: 1.5}
    - {name: report, period: 30, offset: 23, inherits: true, on_missed: run-all, delay: 1.0, alert: true, alert_on_missed: true, flow: true, pool: {name: db, limit: 3, max_wait: 3}, after: [[stock, success], [prices, always]], lasts: 1.5, fails: waves}
    - {name: cleanup, period: 10, offset: 8, on_missed: run-all, delay: 4.0, alert: true, flow: true, pool: {name: db, limit: 3, max_wait: 3}, after: [[stock, always]], lasts: 1.5}
    - {name: digest, period: 30, offset: 23, inherits: true, on_missed: run-all, delay: 1.0, alert: true, alert_on_missed: true, flow: true, pool: {name: net, limit: 2}, after: [[stock, success], [prices, always], [report, success]]}
    - {name: archive, period: 15, offset: 11, overlap: Forbid, on_missed: run-all, retries: 1, delay: 4.0, alert: true, alert_on_missed: true, flow: true, after: [[report, success]], lasts: 4.0, fails: always}
    - {name: solo, period: 6, offset: 5, on_missed: run-all, alert: true, flow: true, pool: {name: db, limit: 3, max_wait: 3}, lasts: 1.2, fails: always}
    - {name: tick, period: 2}
  events:
    - {kind: rerun, at: 71.56, length: 0, job: orders}
    - {kind: rerun, at: 36.34, length: 0, variant: true, job: orders}
    - {kind: rerun, at: 72.17, length: 0, variant: true, job: report}
    - {kind: all-down, at: 23.7, length: 8, variant: true}
    - {kind: redeploy, at: 39.39, length: 1.855, job: stock, edit: rename}
    - {kind: stop, at: 47.66, length: 31.53, target: follower, cue: failing, variant: true}
    - {kind: redeploy, at: 53.42, length: 8.323, variant: true, job: report, edit: unlink, undo: 13.945}
    - {kind: redeploy, at: 73.54, length: 6.622, job: report, edit: add}

a catch-up shares its pool with runs that are due:
  setup: both
  seed: 180
  machines: ab
  jobs:
    - {name: orders, period: 30, offset: 3, overlap: Queue, rerun: true, delay: 1.0, alert: true, alert_on_missed: true, flow: true, pool: {name: db, limit: 1, max_wait: 3}, lasts: 4.0, fails: always}
    - {name: users, period: 30, offset: 3, rerun: true, retries: 2, delay: 4.0, alert: true, flow: true, fails: first}
    - {name: report, period: 30, offset: 3, inherits: true, overlap: Queue, rerun: true, alert: true, alert_on_missed: true, flow: true, pool: {name: db, limit: 1, max_wait: 3}, after: [[orders, success], [users, failure]], lasts: 0.7}
    - {name: cleanup, period: 30, offset: 3, inherits: true, delay: 1.0, alert: true, flow: true, pool: {name: net, limit: 2, max_wait: 40}, after: [[orders, always]], lasts: 2.47}
    - {name: digest, period: 30, offset: 3, inherits: true, retries: 2, alert: true, flow: true, pool: {name: net, limit: 2, max_wait: 40}, after: [[report, success], [cleanup, success]], lasts: 2.47, fails: first}
    - {name: archive, period: 20, offset: 18, rerun: true, delay: 4.0, alert: true, flow: true, pool: {name: net, limit: 2, max_wait: 40}, after: [[report, success], [cleanup, failure], [users, success]], lasts: 0.95}
    - {name: local, period: 6, offset: 1, policy: EveryNode, retries: 1, alert: true, alert_on_missed: true, flow: true, pool: {name: net, limit: 2, max_wait: 40}, lasts: 2.47, fails: first}
    - {name: tick, period: 20}
  events:
    - {kind: start, at: 65.12, length: 0, target: follower, job: digest}
    - {kind: start, at: 34.92, length: 0, target: follower, job: archive}
    - {kind: start, at: 65.28, length: 0, target: follower, variant: true, job: local}
    - {kind: start, at: 33.48, length: 0, target: follower, job: report}
    - {kind: start, at: 33.19, length: 0, target: follower, job: digest}
    - {kind: rollback, at: 23.24, length: 43.0}

a follower stops while its manual run is in a pool:
  setup: both
  seed: 1012
  machines: ab
  jobs:
    - {name: orders, period: 20, offset: 1, on_missed: run-all, rerun: true, alert: true, alert_on_missed: true, flow: true, pool: {name: db, limit: 2, max_wait: 8}, lasts: 6.5}
    - {name: users, period: 20, offset: 1, overlap: Queue, retries: 1, delay: 1.0, alert: true, flow: true, lasts: 0.7, fails: waves}
    - {name: stock, period: 20, offset: 1, on_missed: run-all, retries: 1, alert: true, flow: true, pool: {name: db, limit: 2, max_wait: 8}, lasts: 0.7, fails: always}
    - {name: prices, period: 20, offset: 1, rerun: true, alert: true, alert_on_missed: true, flow: true, lasts: 2.5}
    - {name: report, period: 20, offset: 1, inherits: true, on_missed: run-all, alert: true, flow: true, pool: {name: net, limit: 3}, after: [[prices, failure]], lasts: 1.5, fails: always}
    - {name: cleanup, period: 10, offset: 2, overlap: Forbid, on_missed: run-all, alert: true, flow: true, pool: {name: db, limit: 2, max_wait: 8}, after: [[stock, success]], lasts: 6.5}
    - {name: digest, period: 30, offset: 24, on_missed: run-all, delay: 4.0, alert: true, alert_on_missed: true, flow: true, after: [[cleanup, success]], lasts: 4.0}
    - {name: archive, period: 20, offset: 1, on_missed: run-all, alert: true, alert_on_missed: true, flow: true, pool: {name: db, limit: 2, max_wait: 8}, after: [[digest, always], [prices, failure]], lasts: 6.5}
    - {name: solo, period: 5, offset: 2, overlap: Forbid, on_missed: run-all, alert: true, flow: true, pool: {name: db, limit: 2, max_wait: 8}, lasts: 0.4}
    - {name: tick, period: 3}
  events:
    - {kind: start, at: 41.2, length: 0, target: follower, job: cleanup}
    - {kind: start, at: 42.18, length: 0, job: archive}
    - {kind: start, at: 42.37, length: 0, target: follower, job: stock}
    - {kind: start, at: 64.0, length: 0, target: follower, job: cleanup}
    - {kind: start, at: 42.88, length: 0, target: follower, job: archive}
    - {kind: rolling, at: 24.59, length: 2.2475, target: follower, job: stock, edit: rename, gap: 4}
    - {kind: rolling, at: 39.0, length: 2.3175, target: follower, job: stock, edit: command, gap: 4}
    - {kind: rolling, at: 66.32, length: 0.705, target: follower, variant: true, job: cleanup, edit: disable, gap: 4, undo: 9.41}
    - {kind: rolling, at: 66.92, length: 0.6175, target: follower, job: users, edit: pool, gap: 4}

a full log is trimmed without a copy of its waits:
  setup: log
  seed: 1002
  machines: abc
  jobs:
    - {name: orders, period: 20, offset: 11, retries: 2, delay: 1.0, alert: true, alert_on_missed: true, flow: true, lasts: 2.5, fails: first}
    - {name: users, period: 20, offset: 11, rerun: true, retries: 2, delay: 1.0, alert: true, alert_on_missed: true, flow: true, lasts: 0.7, fails: first}
    - {name: stock, period: 20, offset: 11, overlap: Forbid, retries: 2, alert: true, alert_on_missed: true, flow: true, pool: {name: db, limit: 3, max_wait: 3}, lasts: 4.0, fails: waves}
    - {name: report, period: 20, offset: 11, inherits: true, overlap: Forbid, retries: 1, delay: 1.0, alert: true, alert_on_missed: true, flow: true, pool: {name: db, limit: 3, max_wait: 3}, after: [[orders, success], [users, always]], lasts: 4.0, fails: waves}
    - {name: cleanup, period: 20, offset: 11, inherits: true, overlap: Queue, delay: 1.0, alert: true, alert_on_missed: true, flow: true, pool: {name: db, limit: 3, max_wait: 3}, after: [[stock, always], [orders, success]], lasts: 4.0}
    - {name: digest, period: 20, offset: 11, inherits: true, retries: 1, alert: true, flow: true, after: [[cleanup, success], [stock, success]], lasts: 2.5, fails: always}
    - {name: tick, period: 20}
  events:
    - {kind: no-room, at: 17.16, length: 50.07, variant: true}
    - {kind: freeze, at: 58.57, length: 8.0, cue: append, variant: true}
    - {kind: freeze, at: 71.67, length: 7.3}

occurrences wait through drains and repeated restarts of all nodes:
  setup: both
  seed: 1045
  machines: abc
  jobs:
    - {name: orders, period: 15, offset: 5, on_missed: run-once, delay: 4.0, alert: true, alert_on_missed: true, flow: true, pool: {name: db, limit: 3, max_wait: 3}, lasts: 0.7}
    - {name: users, period: 15, offset: 5, overlap: Forbid, on_missed: run-once, alert: true, alert_on_missed: true, flow: true, pool: {name: net, limit: 1}, lasts: 2.25, fails: first}
    - {name: stock, period: 15, offset: 5, on_missed: run-once, delay: 4.0, alert: true, alert_on_missed: true, flow: true, pool: {name: db, limit: 3, max_wait: 3}, lasts: 6.5}
    - {name: prices, period: 15, offset: 5, alert: true, alert_on_missed: true, flow: true, lasts: 2.5}
    - {name: report, period: 15, offset: 5, inherits: true, overlap: Forbid, on_missed: run-once, delay: 1.0, alert: true, alert_on_missed: true, flow: true, pool: {name: db, limit: 3, max_wait: 3}, after: [[orders, success], [stock, always], [users, success]], lasts: 4.0}
    - {name: cleanup, period: 15, offset: 5, inherits: true, retries: 2, delay: 4.0, alert: true, alert_on_missed: true, flow: true, pool: {name: net, limit: 1}, after: [[prices, success]], lasts: 2.25, fails: always}
    - {name: digest, period: 20, offset: 10, overlap: Forbid, on_missed: run-once, rerun: true, delay: 4.0, alert: true, flow: true, pool: {name: db, limit: 3, max_wait: 3}, after: [[stock, success], [cleanup, success]]}
    - {name: solo, period: 6, offset: 2, on_missed: run-once, delay: 1.0, alert: true, flow: true, pool: {name: db, limit: 3, max_wait: 3}, lasts: 1.2}
    - {name: tick, period: 3}
  events:
    - {kind: start, at: 65.48, length: 0, variant: true, job: digest}
    - {kind: start, at: 66.37, length: 0, job: report}
    - {kind: start, at: 67.37, length: 0, target: follower, job: solo}
    - {kind: start, at: 35.88, length: 0, target: follower, job: solo}
    - {kind: start, at: 38.26, length: 0, job: stock}
    - {kind: drain, at: 14.76, length: 11.53}
    - {kind: drain, at: 19.17, length: 14.81, target: follower, variant: true}
    - {kind: drain, at: 45.11, length: 46.62, variant: true}
    - {kind: all-down, at: 11.28, length: 14.63, target: follower, cue: append, variant: true}
    - {kind: all-down, at: 21.13, length: 26.2, cue: failing}
    - {kind: all-down, at: 34.65, length: 0.81, target: follower, cue: failed, variant: true}
    - {kind: all-down, at: 44.31, length: 13.51, cue: failed}
    - {kind: all-down, at: 72.79, length: 42.46, cue: failing, variant: true}

a run that a fast clock started early is open when its daemon returns under a new name:
  setup: single
  seed: 39
  machines: a
  renames: true
  jobs:
    - {name: tick, period: 2}
    - {name: once, period: 60, offset: 53, on_missed: run-once, alert: true, alert_on_missed: true}
    - {name: long, period: 5, offset: 4, lasts: 4.5}
    - {name: flaky, period: 30, offset: 20, retries: 2, delay: 7.0, lasts: 1.5, fails: first}
    - {name: broken, period: 6, offset: 5, alert: true, fails: always}
    - {name: each, period: 15, offset: 3, on_missed: run-all}
    - {name: rare, period: 60, offset: 16, alert: true, alert_on_missed: true}
    - {name: plot, period: 300, offset: 24, retries: 1, delay: 8.0, lasts: 0.5, fails: first}
  events:
    - {kind: kill, at: 25.35, length: 14}
    - {kind: clock, at: 19.79, length: 8.24, target: follower, amount: 25}
    - {kind: clock, at: 47.63, length: 3.21, amount: 7}
    - {kind: clock, at: 65.54, length: 3.35, amount: 31536000, variant: true}

a fast clock planned the retry of a daemon that is killed and renamed:
  setup: single
  seed: 45
  machines: a
  renames: true
  jobs:
    - {name: tick, period: 2}
    - {name: outlast, period: 10, offset: 5, retries: 3, delay: 4.0, fails: always}
    - {name: broken, period: 10, offset: 2, alert: true, lasts: 3.0, fails: always}
    - {name: doomed, period: 15, offset: 12, retries: 2, delay: 4.0, lasts: 1.0, fails: always}
    - {name: local, period: 10, offset: 9, policy: EveryNode}
    - {name: gated, period: 5, offset: 3, gated: true}
    - {name: plot, period: 300, offset: 22, retries: 1, delay: 8.0, lasts: 0.5, fails: first}
  events:
    - {kind: kill, at: 24.01, length: 14}
    - {kind: clock, at: 14.75, length: 8.7, amount: 3600, variant: true}
    - {kind: kill, at: 18.23, length: 7.51, cue: append, variant: true}
    - {kind: freeze, at: 31.31, length: 33.52, cue: failing, variant: true}

the row of a skip is lost in an outage, and its job is renamed:
  setup: single
  seed: 91004
  machines: a
  jobs:
    - {name: users, period: 10, offset: 6, on_missed: run-all, flow: true, lasts: 2.5}
    - {name: report, period: 10, offset: 6, inherits: true, on_missed: run-all, flow: true, after: [[users, failure]]}
  events:
    - {kind: state-outage, at: 47.49, length: 51.2, variant: true}
    - {kind: redeploy, at: 49.52, length: 5.397, job: report, edit: rename}

a run is cancelled in the instant in which its daemon is killed:
  setup: log
  seed: 91023
  machines: ab
  jobs:
    - {name: users, period: 10, offset: 7, flow: true, pool: {name: db, limit: 1}, lasts: 4.95}
    - {name: solo, period: 60, offset: 18, flow: true, pool: {name: db, limit: 1}, fails: always}
  events:
    - {kind: cancel, at: 19.17, length: 1.12, job: users}
    - {kind: kill, at: 18.5, length: 28.43, cue: failing}

a rollback forgets that a job was removed:
  setup: log
  seed: 91030
  machines: ab
  jobs:
    - {name: tick, period: 2}
    - {name: prefer, period: 3, offset: 1, policy: PreferLeader}
  events:
    - {kind: redeploy, at: 17.15, length: 4.963, variant: true, job: prefer, edit: remove, undo: 11.545}
    - {kind: rollback, at: 21.48, length: 13.16}

a restart of all nodes enables a parent after one of its times:
  setup: both
  seed: 23
  machines: abc
  jobs:
    - {name: orders, period: 20, offset: 15, on_missed: run-once, rerun: true, retries: 2, delay: 1.0, alert: true, flow: true, pool: {name: db, limit: 1, max_wait: 40}, lasts: 0.58, fails: first}
    - {name: users, period: 20, offset: 15, overlap: Queue, rerun: true, retries: 2, alert: true, flow: true, pool: {name: db, limit: 1, max_wait: 40}, lasts: 1.55, fails: waves}
    - {name: stock, period: 20, offset: 15, overlap: Queue, on_missed: run-once, delay: 4.0, alert: true, flow: true, pool: {name: net, limit: 1, max_wait: 40}, lasts: 4.0}
    - {name: report, period: 20, offset: 15, inherits: true, overlap: Forbid, on_missed: run-once, retries: 1, delay: 1.0, alert: true, alert_on_missed: true, flow: true, pool: {name: db, limit: 1, max_wait: 40}, after: [[orders, success]], lasts: 2.52, fails: first}
    - {name: cleanup, period: 10, offset: 4, on_missed: run-once, delay: 1.0, alert: true, alert_on_missed: true, flow: true, pool: {name: db, limit: 1, max_wait: 40}, after: [[users, failure], [stock, success], [report, success]]}
    - {name: digest, period: 10, offset: 6, on_missed: run-once, alert: true, alert_on_missed: true, flow: true, after: [[users, always], [stock, always]], lasts: 6.5}
  events:
    - {kind: redeploy, at: 22.51, length: 2.317, job: stock, edit: add}
    - {kind: redeploy, at: 25.27, length: 6.209, variant: true, job: users, edit: disable, undo: 12.435}

a child catches up in order although its parent does not:
  setup: single
  seed: 26
  machines: a
  jobs:
    - {name: orders, period: 10, offset: 9, on_missed: run-all, delay: 4.0, alert: true, alert_on_missed: true, flow: true, pool: {name: db, limit: 3}, lasts: 6.5, fails: waves}
    - {name: users, period: 10, offset: 9, on_missed: run-all, delay: 4.0, alert: true, alert_on_missed: true, flow: true, pool: {name: db, limit: 3}, lasts: 1.5}
    - {name: report, period: 10, offset: 9, inherits: true, on_missed: run-all, delay: 1.0, alert: true, alert_on_missed: true, flow: true, pool: {name: db, limit: 3}, after: [[users, success], [orders, success]], lasts: 0.7}
    - {name: digest, period: 10, offset: 9, inherits: true, overlap: Forbid, on_missed: run-all, delay: 1.0, alert: true, alert_on_missed: true, flow: true, pool: {name: db, limit: 3}, after: [[report, success]], lasts: 2.5}
  events:
    - {kind: freeze, at: 66.88, length: 56.23, cue: failing}

a parent is skipped while the log is away:
  setup: both
  seed: 32
  machines: a
  jobs:
    - {name: orders, period: 60, offset: 13, flow: true, lasts: 3.0, fails: always}
    - {name: report, period: 60, offset: 13, inherits: true, flow: true, after: [[orders, success]]}
    - {name: cleanup, period: 60, offset: 13, inherits: true, flow: true, after: [[report, failure]]}
  events:
    - {kind: log-outage, at: 15.5, length: 8}

a short read of the history begins with the rows of a slow clock:
  setup: single
  seed: 40
  machines: a
  jobs:
    - {name: tick, period: 2, offset: 1}
  events:
    - {kind: clock, at: 17.7, length: 8.14, amount: -3600, variant: true}
    - {kind: all-down, at: 56.42, length: 2.51, variant: true}

a parent is renamed while its child waits, and is cancelled on one node:
  setup: both
  seed: 49
  machines: ab
  jobs:
    - {name: orders, period: 10, policy: EveryNode, overlap: Queue, delay: 1.0, alert: true, flow: true, pool: {name: db, limit: 1, max_wait: 8}, lasts: 1.02}
    - {name: users, period: 10, policy: EveryNode, overlap: Forbid, delay: 4.0, alert: true, alert_on_missed: true, flow: true, pool: {name: db, limit: 1, max_wait: 8}, lasts: 1.66}
    - {name: report, period: 10, inherits: true, policy: EveryNode, retries: 1, alert: true, alert_on_missed: true, flow: true, pool: {name: db, limit: 1, max_wait: 8}, after: [[users, success], [orders, success]], lasts: 1.66, fails: first}
  events:
    - {kind: cancel, at: 21.57, length: 9.49, target: follower, variant: true, job: users}
    - {kind: reload, at: 21.5, length: 0, target: follower, variant: true, job: users, edit: rename, gap: 4.81, undo: 32.05}

a stored wait leaves its pool's queue while the state store is away:
  setup: single
  seed: 54
  machines: a
  jobs:
    - {name: users, period: 20, offset: 17, retries: 2, delay: 4.0, alert: true, flow: true, pool: {name: db, limit: 2, max_wait: 40}, lasts: 1.14, fails: first}
    - {name: stock, period: 20, offset: 17, alert: true, alert_on_missed: true, flow: true, pool: {name: db, limit: 2, max_wait: 40}, lasts: 4.92}
    - {name: prices, period: 20, offset: 17, delay: 4.0, alert: true, alert_on_missed: true, flow: true, pool: {name: db, limit: 2, max_wait: 40}, lasts: 4.92}
    - {name: cleanup, period: 20, offset: 17, inherits: true, delay: 1.0, alert: true, flow: true, pool: {name: db, limit: 2, max_wait: 40}, after: [[stock, success]], lasts: 1.89}
    - {name: solo, period: 4, offset: 1, overlap: Forbid, alert: true, alert_on_missed: true, flow: true, pool: {name: db, limit: 2, max_wait: 40}, lasts: 0.91, fails: waves}
  events:
    - {kind: state-lossy, at: 33.86, length: 6.45, target: all, variant: true}

a daemon freezes before it sums up its missed runs:
  setup: single
  seed: 44
  machines: a
  renames: true
  jobs:
    - {name: tick, period: 3, offset: 2}
    - {name: gated, period: 5, gated: true}
    - {name: local, period: 10, offset: 5, policy: EveryNode}
    - {name: outlast, period: 10, retries: 3, delay: 4.0, fails: always}
    - {name: prefer, period: 4}
    - {name: long, period: 5, offset: 1, lasts: 12.5}
    - {name: plot, period: 3, on_missed: run-all}
  events:
    - {kind: redeploy, at: 14.61, length: 5.957, job: plot, edit: disable, undo: 12.255}
    - {kind: freeze, at: 27.08, length: 26.37, cue: append}
    - {kind: freeze, at: 61.75, length: 7.25, cue: failing}

a job is paused while its claim is resent:
  setup: both
  seed: 61
  machines: ab
  jobs:
    - {name: tick, period: 20, offset: 13}
  events:
    - {kind: pause, at: 40.59, length: 45.7, variant: true, job: tick}
    - {kind: drain, at: 23.17, length: 8.69}
    - {kind: log-outage, at: 19.58, length: 13.19, target: all, cue: failing, variant: true}

a run-once job is due in the second in which a freeze ends:
  setup: single
  seed: 89
  machines: a
  jobs:
    - {name: solo, period: 4, offset: 3, on_missed: run-once, delay: 4.0, alert: true, flow: true, pool: {name: db, limit: 2, max_wait: 3}, lasts: 1.2}
  events:
    - {kind: freeze, at: 52.85, length: 14.3, cue: append, variant: true}

a parent is removed and added again without a state store:
  setup: log
  seed: 83
  machines: abc
  jobs:
    - {name: users, period: 30, offset: 9, alert: true, alert_on_missed: true, flow: true, pool: {name: db, limit: 2, max_wait: 8}, fails: always}
    - {name: stock, period: 30, offset: 9, overlap: Queue, delay: 4.0, alert: true, alert_on_missed: true, flow: true, pool: {name: net, limit: 1, max_wait: 3}, fails: first}
    - {name: report, period: 15, offset: 10, delay: 1.0, alert: true, flow: true, after: [[users, failure], [stock, success]], lasts: 2.5}
  events:
    - {kind: redeploy, at: 57.75, length: 8.925, job: stock, edit: remove, undo: 14.375}

a short read of the history begins with rows that were stored after an outage:
  setup: no-claims
  seed: 103
  machines: ab
  jobs:
    - {name: local, period: 6, offset: 1, policy: EveryNode, fails: waves}
  events:
    - {kind: cut-off, at: 15.62, length: 36.22, target: all, variant: true}
    - {kind: kill, at: 30.86, length: 9.28, variant: true}
    - {kind: stop, at: 51.35, length: 0.83, cue: failing, variant: true}
    - {kind: kill, at: 64.81, length: 36.0, cue: append, variant: true}

a short read of the history has only the rows of a slow clock:
  setup: no-claims
  seed: 106
  machines: ab
  jobs:
    - {name: tick, period: 1}
    - {name: broken, period: 6, offset: 2, alert: true, fails: always}
  events:
    - {kind: stop, at: 25.67, length: 11.5, target: follower, cue: failing, variant: true}
    - {kind: clock, at: 55.97, length: 33.23, amount: -3600}
    - {kind: kill, at: 78.65, length: 56.22, cue: failing}

a fast clock leaves times of next year in a shared backlog:
  setup: no-claims
  seed: 91020
  machines: a
  jobs:
    - {name: each, period: 15, offset: 6, on_missed: run-all}
  events:
    - {kind: boot-clock, at: 48.48, length: 1.19, amount: 31536000}

a log that was full has no list of jobs at a redeployment:
  setup: both
  seed: 132
  machines: abc
  jobs:
    - {name: tick, period: 3}
    - {name: flaky, period: 20, offset: 1, policy: PreferLeader, retries: 2, lasts: 1.5, fails: first}
    - {name: gated, period: 5, offset: 3, gated: true}
    - {name: long, period: 10, offset: 4, lasts: 4.5}
  events:
    - {kind: full, at: 49.08, length: 7.48}
    - {kind: redeploy, at: 50.27, length: 31.276, job: tick, edit: remove, undo: 30.34}

a leader stops while the retry of a PreferLeader job waits:
  setup: both
  seed: 0
  machines: ab
  jobs:
    - {name: flaky, period: 30, offset: 20, policy: PreferLeader, retries: 2, delay: 7.0, lasts: 1.5, fails: first}
  events:
    - {kind: stop, at: 23.0, length: 40.0}

a leader with a local store is killed as a retry starts:
  setup: local-stores
  seed: 0
  machines: ab
  jobs:
    - {name: doomed, period: 60, offset: 20, retries: 3, delay: 4.0, fails: always}
  events:
    - {kind: kill, at: 21.0, length: 8.79, cue: failing, variant: true}

a run fails during a stop, and its node returns with a local store and an edited job:
  setup: local-stores
  seed: 0
  machines: ab
  jobs:
    - {name: doomed, period: 60, offset: 20, retries: 2, delay: 4.0, lasts: 1.0, fails: always}
  events:
    - {kind: rolling, at: 20.2, length: 3.0, job: doomed, edit: command, gap: 4}

a daemon without a state store stops during its catch-up:
  setup: log
  seed: 0
  machines: a
  jobs:
    - {name: each, period: 5, policy: EveryNode, on_missed: run-all, lasts: 2.0}
  events:
    - {kind: freeze, at: 12.0, length: 30.0}
    - {kind: stop, at: 44.0, length: 1.0}

a local run takes the permit of a catch-up that waits for a full log:
  setup: both
  seed: 0
  machines: a
  jobs:
    - {name: each, period: 20, offset: 10, on_missed: run-all, flow: true, pool: {name: db, limit: 1}, lasts: 3.0}
    - {name: local, period: 120, offset: 79, policy: EveryNode, flow: true, pool: {name: db, limit: 1}, lasts: 12.0}
  events:
    - {kind: stop, at: 5.0, length: 70.0}
    - {kind: no-room, at: 75.3, length: 3.6}

a slow clock is corrected just after its node has taken over without claims:
  setup: no-claims
  seed: 0
  machines: ab
  jobs:
    - {name: tick, period: 2}
    - {name: rare, period: 60, offset: 19}
  events:
    - {kind: clock, at: 10.0, length: 13.0, target: follower, amount: -3600}
    - {kind: stop, at: 20.0, length: 5.0}

a launched retry dies with its leader, and the log stays full until the next occurrence fails:
  setup: both
  seed: 406
  machines: ab
  jobs:
    - {name: plot, period: 300, offset: 38}
    - {name: outlast, period: 10, offset: 1, retries: 3, delay: 4.0, fails: always}
  events:
    - {kind: no-room, at: 37.33, length: 31.6}
    - {kind: kill, at: 39.86, length: 14}

a retry ends while a dead node holds its lock, and its daemon stops:
  setup: both
  seed: 429
  machines: ab
  renames: true
  jobs:
    - {name: outlast, period: 6, offset: 1, retries: 3, delay: 4.0, fails: always}
  events:
    - {kind: kill, at: 14.6, length: 1}
    - {kind: all-down, at: 13.95, length: 13.27, cue: failing}
    - {kind: all-down, at: 22.45, length: 1.02, cue: failed, variant: true}
    - {kind: all-down, at: 38.15, length: 8.18, cue: failing, variant: true}
    - {kind: all-down, at: 69.01, length: 0.97, cue: failed}

an interrupted run is noticed after later runs have succeeded:
  setup: single
  seed: 522
  machines: a
  renames: true
  jobs:
    - {name: tick, period: 2}
    - {name: gated, period: 5, offset: 4, gated: true}
    - {name: broken, period: 10, alert: true, lasts: 3.0, fails: waves}
    - {name: local, period: 6, offset: 5, policy: EveryNode, fails: waves}
    - {name: once, period: 10, offset: 6, on_missed: run-once, alert_on_missed: true}
    - {name: plot, period: 300, offset: 15, retries: 1, delay: 8.0, lasts: 0.5, fails: always}
  events:
    - {kind: kill, at: 19.54, length: 14}
    - {kind: state-lossy, at: 15.06, length: 8.35, target: all}
    - {kind: state-lossy, at: 29.34, length: 57.81, target: follower, variant: true}

a cancellation comes while a retry waits for its claim:
  setup: both
  seed: 679
  machines: ab
  jobs:
    - {name: doomed, period: 30, offset: 15, retries: 2, delay: 1.0, lasts: 1.0, fails: always}
  events:
    - {kind: no-room, at: 15.91, length: 12.0}
    - {kind: cancel, at: 20.79, length: 1.0, variant: true, job: doomed}
    - {kind: drain, at: 24.54, length: 7.66}

an occurrence waits through a long restart:
  setup: both
  seed: 31
  machines: ab
  last: 59
  ttl: 15
  window: 10
  history: 2
  jobs:
    - {name: orders, period: 60, offset: 1, until: 59, calendars: [closed], overlap: Queue, on_missed: run-once, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, lasts: 12.3}
    - {name: users, period: 6, offset: 2, until: 59, interval: true, calendars: [closed], overlap: Queue, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, pool: {name: db, limit: 1}, lasts: 7.3}
    - {name: sync, period: 5, offset: 4, until: 59, overlap: Queue, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, pool: {name: db, limit: 1}, lasts: 1.3}
    - {name: digest, period: 30, offset: 20, until: 59, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, after: [[users, failure], [orders, success]], lasts: 2.3, failing: [46, 55]}
  events:
    - {kind: redeploy, at: 9.85, length: 24}

a Replace job has two waits:
  setup: single
  seed: 132
  machines: a
  last: 59
  ttl: 15
  window: 10
  history: 3
  jobs:
    - {name: orders, period: 15, offset: 5, until: 59, overlap: Forbid, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, pool: {name: db, limit: 1, max_wait: 15}, lasts: 7.3, failing: [25, 34]}
    - {name: users, period: 6, offset: 1, until: 59, overlap: Queue, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, lasts: 2.3}
    - {name: backup, period: 20, offset: 17, until: 59, interval: true, overlap: Queue, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, pool: {name: db, limit: 1, max_wait: 15}, lasts: 9.3}
    - {name: sync, period: 5, offset: 1, until: 59, calendars: [closed], overlap: Replace, rerun: true, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, pool: {name: db, limit: 1, max_wait: 15}, lasts: 1.3, failing: [5, 14]}
  events:
    - {kind: rolling, at: 31.2, length: 4, job: backup, edit: holiday, gap: 2}

a Queue run is late:
  setup: log
  seed: 173
  machines: ab
  last: 59
  renames: true
  ttl: 15
  window: 10
  history: 3
  grace: 1
  jobs:
    - {name: orders, period: 15, until: 59, interval: true, rerun: true, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, pool: {name: db, limit: 2}, lasts: 7.3}
    - {name: users, period: 6, offset: 4, until: 59, calendars: [closed], overlap: Queue, rerun: true, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, lasts: 7.3}
    - {name: backup, period: 20, offset: 15, until: 59, calendars: [closed], overlap: Queue, on_missed: run-all, rerun: true, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, lasts: 16.3}
    - {name: digest, period: 20, offset: 16, until: 59, overlap: Queue, on_missed: run-once, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, after: [[users, success]], lasts: 0.3}
    - {name: report, period: 15, until: 59, calendars: [closed], inherits: true, on_missed: run-once, rerun: true, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, after: [[orders, always]], lasts: 2.3}
    - {name: cleanup, period: 15, until: 59, inherited_calendars: [closed], inherits: true, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, pool: {name: db, limit: 2}, after: [[report, always]], lasts: 0.3}
  events:
    - {kind: redeploy, at: 24.2, length: 12}

a catch-up is blocked:
  setup: both
  seed: 286
  machines: ab
  last: 59
  ttl: 15
  window: 10
  grace: 8
  jobs:
    - {name: orders, period: 60, offset: 14, until: 59, overlap: Replace, on_missed: run-once, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, lasts: 3.3, failing: [46, 55]}
    - {name: users, period: 10, offset: 9, until: 59, rerun: true, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, lasts: 0.3}
    - {name: gated, period: 5, offset: 1, until: 59, gated: true, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, lasts: 0.3, failing: [10, 59]}
    - {name: report, period: 60, offset: 14, until: 59, inherits: true, on_missed: run-once, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, pool: {name: db, limit: 1}, after: [[orders, success]], lasts: 2.3}
    - {name: backup, period: 60, offset: 6, until: 59, overlap: Queue, on_missed: run-all, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, lasts: 16.3}
    - {name: cleanup, period: 20, offset: 3, until: 59, overlap: Replace, on_missed: run-once, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, after: [[report, always]], lasts: 0.3, failing: [44, 53]}
  events:
    - {kind: rolling, at: 24.6, length: 1, job: gated, edit: holiday, gap: 2}

a Forbid job loses its pool:
  setup: both
  seed: 1093
  machines: ab
  last: 59
  ttl: 15
  window: 10
  history: 3
  jobs:
    - {name: orders, period: 60, offset: 14, until: 59, interval: true, overlap: Forbid, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, lasts: 12.3, failing: [43, 52]}
    - {name: users, period: 6, offset: 4, until: 59, interval: true, overlap: Replace, on_missed: run-all, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, pool: {name: db, limit: 1}, lasts: 7.3}
    - {name: backup, period: 20, offset: 7, until: 59, interval: true, overlap: Forbid, on_missed: run-once, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, pool: {name: db, limit: 1}, lasts: 16.3}
    - {name: sync, period: 5, offset: 4, until: 59, calendars: [closed], overlap: Forbid, on_missed: run-all, rerun: true, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, lasts: 1.3}
    - {name: report, period: 60, offset: 14, until: 59, inherits: true, overlap: Replace, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, pool: {name: db, limit: 1}, after: [[orders, failure]], lasts: 0.3}
    - {name: cleanup, period: 60, offset: 14, until: 59, inherits: true, overlap: Queue, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, pool: {name: db, limit: 1}, after: [[report, always]], lasts: 0.3}
  events:
    - {kind: rolling, at: 26.85, length: 4, target: follower, job: backup, edit: pool, gap: 2}

a Queue run ends just after a handover:
  setup: both
  seed: 1291
  machines: ab
  last: 59
  ttl: 15
  window: 10
  history: 2
  grace: 8
  jobs:
    - {name: orders, period: 10, until: 59, overlap: Forbid, on_missed: run-once, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, lasts: 12.3}
    - {name: users, period: 6, offset: 3, until: 59, overlap: Queue, on_missed: run-all, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, lasts: 7.3, failing: [17, 26]}
    - {name: gated, period: 5, offset: 2, until: 59, gated: true, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, lasts: 0.3, failing: [29, 59]}
    - {name: report, period: 10, until: 59, inherits: true, overlap: Replace, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, pool: {name: db, limit: 1}, after: [[orders, success]], lasts: 0.3}
  events:
    - {kind: rolling, at: 31.2, length: 4, job: orders, edit: move, gap: 2}

a gated job fails just before a handover:
  setup: both
  seed: 2872
  machines: ab
  last: 59
  ttl: 15
  window: 10
  history: 3
  grace: 8
  jobs:
    - {name: orders, period: 60, offset: 27, until: 59, calendars: [closed], alert: true, alert_on_missed: true, alert_repeats: true, flow: true, pool: {name: db, limit: 1}, lasts: 0.3, failing: [35, 44]}
    - {name: users, period: 6, offset: 2, until: 59, on_missed: run-once, rerun: true, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, pool: {name: db, limit: 1}, lasts: 7.3}
    - {name: report, period: 60, offset: 27, until: 59, inherited_calendars: [closed], inherits: true, overlap: Queue, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, after: [[orders, always]], lasts: 0.3, failing: [37, 46]}
    - {name: gated, period: 5, until: 59, gated: true, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, lasts: 0.3, failing: [9, 59]}
    - {name: sync, period: 5, offset: 1, until: 59, overlap: Forbid, on_missed: run-all, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, lasts: 0.3, failing: [5, 14]}
    - {name: cleanup, period: 60, offset: 27, until: 59, inherited_calendars: [closed], inherits: true, on_missed: run-once, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, after: [[report, always]], lasts: 0.3}
  events:
    - {kind: rolling, at: 12.6, length: 9, job: users, edit: move, gap: 2}

a Forbid run ends on the old leader just before its next occurrence:
  setup: log
  seed: 2999
  machines: ab
  last: 59
  ttl: 15
  window: 10
  grace: 8
  jobs:
    - {name: orders, period: 10, offset: 5, until: 59, overlap: Forbid, on_missed: run-all, rerun: true, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, lasts: 12.3}
    - {name: users, period: 10, offset: 5, until: 59, overlap: Queue, rerun: true, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, lasts: 2.3, failing: [5, 14]}
    - {name: digest, period: 20, offset: 19, until: 59, on_missed: run-all, rerun: true, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, after: [[orders, failure]], lasts: 0.3, failing: [20, 29]}
    - {name: report, period: 10, offset: 5, until: 59, inherits: true, overlap: Queue, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, pool: {name: db, limit: 2, max_wait: 15}, after: [[orders, success]], lasts: 0.3}
  events:
    - {kind: rolling, at: 23.2, length: 1, target: follower, job: users, edit: extend, gap: 2}

a Queue job is due just before a term opens:
  setup: log
  seed: 3038
  machines: ab
  last: 59
  ttl: 15
  window: 10
  history: 2
  grace: 1
  jobs:
    - {name: orders, period: 60, offset: 22, until: 59, calendars: [closed], overlap: Forbid, rerun: true, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, pool: {name: db, limit: 1}, lasts: 7.3}
    - {name: users, period: 6, offset: 4, until: 59, overlap: Queue, on_missed: run-once, rerun: true, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, lasts: 7.3}
    - {name: digest, period: 30, offset: 12, until: 59, on_missed: run-once, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, pool: {name: db, limit: 1}, after: [[users, success], [orders, always]], lasts: 2.3}
  events:
    - {kind: rolling, at: 19.2, length: 4, job: digest, edit: closed, gap: 2}

a catch-up under Replace meets a newer run:
  setup: single
  seed: 3780
  machines: a
  last: 59
  ttl: 15
  window: 10
  history: 3
  jobs:
    - {name: orders, period: 60, offset: 8, until: 59, interval: true, overlap: Replace, on_missed: run-all, rerun: true, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, pool: {name: db, limit: 1, max_wait: 15}, lasts: 3.3}
    - {name: users, period: 6, offset: 3, until: 59, interval: true, calendars: [closed], overlap: Replace, on_missed: run-all, rerun: true, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, pool: {name: db, limit: 1, max_wait: 15}, lasts: 7.3}
    - {name: digest, period: 12, offset: 8, until: 59, overlap: Forbid, on_missed: run-all, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, pool: {name: db, limit: 1, max_wait: 15}, after: [[users, success], [orders, success]], lasts: 2.3}
    - {name: backup, period: 20, offset: 15, until: 59, on_missed: run-once, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, pool: {name: db, limit: 1, max_wait: 15}, lasts: 16.3, failing: [16, 25]}
  events:
    - {kind: redeploy, at: 16.85, length: 24, target: follower}

a late child under Replace meets a newer run:
  setup: both
  seed: 4528
  machines: ab
  last: 59
  renames: true
  ttl: 15
  window: 10
  jobs:
    - {name: orders, period: 10, offset: 4, until: 59, interval: true, overlap: Queue, rerun: true, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, lasts: 12.3}
    - {name: users, period: 10, offset: 8, until: 59, overlap: Forbid, rerun: true, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, pool: {name: db, limit: 1}, lasts: 2.3}
    - {name: sync, period: 5, offset: 4, until: 59, interval: true, overlap: Forbid, rerun: true, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, lasts: 1.3}
    - {name: report, period: 10, offset: 4, until: 59, calendars: [closed], inherits: true, overlap: Replace, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, pool: {name: db, limit: 1}, after: [[orders, always]], lasts: 2.3}
    - {name: cleanup, period: 10, offset: 4, until: 59, inherited_calendars: [closed], inherits: true, on_missed: run-all, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, after: [[report, always]], lasts: 0.3}
  events:
    - {kind: rolling, at: 13.85, length: 1, gap: 2}

a Queue run ends at the moment of the next occurrence:
  setup: both
  seed: 5518
  machines: ab
  last: 59
  ttl: 15
  window: 10
  history: 3
  jobs:
    - {name: orders, period: 10, offset: 3, until: 59, overlap: Queue, on_missed: run-all, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, lasts: 7.3}
    - {name: users, period: 6, offset: 5, until: 59, overlap: Queue, on_missed: run-all, rerun: true, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, pool: {name: db, limit: 2}, lasts: 7.3}
    - {name: sync, period: 5, offset: 4, until: 59, on_missed: run-all, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, lasts: 0.3}
    - {name: gated, period: 5, offset: 4, until: 59, gated: true, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, lasts: 0.3, failing: [7, 59]}
    - {name: report, period: 10, offset: 3, until: 59, inherits: true, overlap: Forbid, on_missed: run-all, rerun: true, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, pool: {name: db, limit: 2}, after: [[orders, success]], lasts: 0.3, failing: [32, 41]}
    - {name: cleanup, period: 10, offset: 3, until: 59, inherits: true, overlap: Queue, on_missed: run-all, rerun: true, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, after: [[report, success]], lasts: 0.3, failing: [31, 40]}
  events:
    - {kind: redeploy, at: 11.85, length: 4}

a Replace job overtakes its late run-once start:
  setup: both
  seed: 6037
  machines: ab
  last: 59
  ttl: 15
  window: 10
  history: 3
  grace: 1
  jobs:
    - {name: orders, period: 15, offset: 6, until: 59, interval: true, overlap: Queue, on_missed: run-once, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, lasts: 3.3, failing: [27, 36]}
    - {name: users, period: 6, offset: 1, until: 59, overlap: Replace, on_missed: run-once, rerun: true, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, pool: {name: db, limit: 1}, lasts: 7.3}
    - {name: sync, period: 5, offset: 2, until: 59, interval: true, on_missed: run-once, rerun: true, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, pool: {name: db, limit: 1}, lasts: 0.3}
    - {name: digest, period: 20, offset: 16, until: 59, interval: true, overlap: Queue, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, after: [[users, success], [orders, success]], lasts: 2.3}
    - {name: report, period: 15, offset: 6, until: 59, inherits: true, overlap: Queue, on_missed: run-all, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, after: [[orders, success]], lasts: 2.3}
  events:
    - {kind: rolling, at: 23.85, length: 4, target: follower, job: sync, edit: move, gap: 2}

the audit sees a replaced rerun:
  setup: single
  seed: 51
  machines: a
  last: 59
  ttl: 15
  window: 10
  history: 2
  grace: 1
  jobs:
    - {name: orders, period: 10, offset: 4, until: 59, overlap: Replace, on_missed: run-once, rerun: true, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, pool: {name: db, limit: 2}, lasts: 12.3}
    - {name: users, period: 15, offset: 3, until: 59, interval: true, on_missed: run-once, rerun: true, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, pool: {name: db, limit: 2}, lasts: 0.3}
    - {name: backup, period: 20, until: 59, overlap: Queue, rerun: true, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, pool: {name: db, limit: 2}, lasts: 9.3}
    - {name: gated, period: 5, offset: 3, until: 59, gated: true, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, lasts: 0.3, failing: [14, 59]}
  events:
    - {kind: redeploy, at: 23.85, length: 1}

the audit sees a child whose parent's row a restart has lost:
  setup: log
  seed: 74
  machines: ab
  last: 59
  ttl: 15
  window: 10
  history: 3
  grace: 8
  jobs:
    - {name: orders, period: 60, offset: 26, until: 59, on_missed: run-all, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, lasts: 0.3, failing: [37, 46]}
    - {name: users, period: 10, offset: 7, until: 59, interval: true, overlap: Replace, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, pool: {name: db, limit: 2}, lasts: 0.3, failing: [11, 20]}
    - {name: digest, period: 30, offset: 25, until: 59, overlap: Queue, on_missed: run-all, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, pool: {name: db, limit: 2}, after: [[users, success]], lasts: 0.3, failing: [7, 16]}
  events:
    - {kind: redeploy, at: 21.2, length: 1, target: follower}

the audit sees a child that one parent rules out while another runs:
  setup: single
  seed: 93
  machines: a
  last: 59
  ttl: 15
  window: 10
  history: 3
  grace: 3
  jobs:
    - {name: orders, period: 60, offset: 2, until: 59, on_missed: run-once, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, pool: {name: db, limit: 1}, lasts: 12.3}
    - {name: users, period: 10, offset: 7, until: 59, interval: true, overlap: Forbid, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, pool: {name: db, limit: 1}, lasts: 0.3}
    - {name: digest, period: 30, offset: 11, until: 59, rerun: true, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, after: [[orders, failure], [users, success]], lasts: 2.3}
    - {name: backup, period: 20, until: 59, rerun: true, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, lasts: 9.3, failing: [4, 13]}
    - {name: gated, period: 5, offset: 1, until: 59, gated: true, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, lasts: 0.3, failing: [18, 59]}
  events:
    - {kind: rolling, at: 17.6, length: 4, target: follower, job: digest, edit: move, gap: 2}

the audit sees a new job that reaches the follower first:
  setup: both
  seed: 160
  machines: ab
  last: 59
  ttl: 15
  window: 10
  grace: 3
  jobs:
    - {name: orders, period: 10, offset: 8, until: 59, overlap: Forbid, on_missed: run-once, rerun: true, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, lasts: 0.3, failing: [8, 17]}
    - {name: users, period: 6, offset: 4, until: 59, calendars: [closed], rerun: true, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, lasts: 0.3}
    - {name: digest, period: 20, offset: 17, until: 59, interval: true, overlap: Queue, on_missed: run-all, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, pool: {name: db, limit: 1}, after: [[users, always]], lasts: 0.3}
    - {name: gated, period: 5, offset: 1, until: 59, gated: true, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, lasts: 0.3, failing: [0, 59]}
    - {name: sync, period: 5, offset: 4, until: 59, interval: true, overlap: Forbid, on_missed: run-all, rerun: true, alert: true, alert_on_missed: true, alert_repeats: true, flow: true, pool: {name: db, limit: 1}, lasts: 0.3}
  events:
    - {kind: rolling, at: 17.6, length: 1, target: follower, job: users, edit: rename, gap: 2}

a run by hand meets a retry just after a drain:
  setup: both
  seed: 66
  machines: abc
  last: 128
  jobs:
    - {name: pay, period: 60, until: 0, overlap: Queue, retries: 20, delay: 8, has_customer: true, lasts: 11.98, lengths: [11.98, 0.18], fails: always, mended: 14.819}
    - {name: receipt, period: 60, until: 0, inherits: true, after: [[pay, success]], lasts: 1}
    - {name: undo, period: 60, until: 0, inherits: true, after: [[pay, failure]], lasts: 1}
  events:
    - {kind: repair, at: 15.459, length: 0, target: c, job: pay, edit: run}
    - {kind: repair, at: 39.92, length: 0, target: c, job: pay, edit: cancel}
    - {kind: drain, at: 12.038, length: .inf}

a node stops while it holds a run for a customer:
  setup: no-claims
  seed: 92
  machines: abc
  last: 128
  jobs:
    - {name: pay, period: 60, until: 0, overlap: Forbid, retries: 20, delay: 20, has_customer: true, lasts: 0.18, lengths: [11.98, 2.98], fails: always, mended: 32.131}
  events:
    - {kind: repair, at: 46.6, length: 0, target: c, job: pay, edit: run for a customer}
    - {kind: stop, at: 48.616, length: 0, target: c}

a time is run once before and after a drain:
  setup: log
  seed: 150
  machines: abc
  last: 128
  jobs:
    - {name: pay, period: 60, until: 0, retries: 20, delay: 8, has_customer: true, lasts: 0.18, lengths: [2.98, 0.18], fails: always, mended: 4.025}
    - {name: receipt, period: 60, until: 0, inherits: true, after: [[pay, success]], lasts: 1}
    - {name: undo, period: 60, until: 0, inherits: true, after: [[pay, failure]], lasts: 1}
  events:
    - {kind: repair, at: 3.179, length: 0, target: c, job: pay, edit: run once}
    - {kind: repair, at: 13.681, length: 0, target: b, job: pay, edit: run once}
    - {kind: drain, at: 10.299, length: .inf}

a time is run once beside its first attempt, and then repeated:
  setup: both
  seed: 258
  machines: abc
  last: 128
  jobs:
    - {name: pay, period: 60, until: 0, overlap: Queue, retries: 20, has_customer: true, lasts: 0.18, lengths: [0.18, 11.98], fails: always, mended: 1.193}
    - {name: receipt, period: 60, until: 0, inherits: true, after: [[pay, success]], lasts: 1}
    - {name: undo, period: 60, until: 0, inherits: true, after: [[pay, failure]], lasts: 1}
  events:
    - {kind: repair, at: -0.191, length: 0, target: b, job: pay, edit: run once}
    - {kind: repair, at: 14.604, length: 0, target: a, job: pay, edit: rerun}
    - {kind: stop, at: 4.509, length: 0, target: b}

the audit's first read ends among rows that a slow clock has dated:
  setup: single
  seed: 764
  machines: a
  jobs:
    - {name: flaky, period: 12, offset: 1, retries: 2, lasts: 1.5, fails: first}
    - {name: plot, period: 3, on_missed: run-all}
  events:
    - {kind: redeploy, at: 14.45, length: 4.669, job: plot, edit: disable, undo: 11.335}
    - {kind: clock, at: 22.15, length: 53.77, target: follower, amount: -3600}
    - {kind: kill, at: 65.83, length: 2.95, cue: append}
    - {kind: clock, at: 74.5, length: 35.56, amount: 3600, variant: true}

a follower is killed as its run of a job on every node fails:
  setup: both
  seed: 816
  machines: ab
  jobs:
    - {name: orders, period: 10, offset: 6, policy: EveryNode, delay: 4.0, alert: true, alert_on_missed: true, flow: true, pool: {name: net, limit: 2}, lasts: 2.5, fails: first}
    - {name: users, period: 10, offset: 6, policy: EveryNode, delay: 1.0, alert: true, flow: true, pool: {name: db, limit: 1, max_wait: 3}, lasts: 1.96}
    - {name: stock, period: 10, offset: 6, policy: EveryNode, delay: 1.0, alert: true, alert_on_missed: true, flow: true, pool: {name: net, limit: 2}, lasts: 4.0}
    - {name: report, period: 10, offset: 6, inherits: true, policy: EveryNode, overlap: Forbid, retries: 1, alert: true, alert_on_missed: true, flow: true, pool: {name: db, limit: 1, max_wait: 3}, after: [[stock, failure], [orders, success]], lasts: 1.96, fails: waves}
    - {name: cleanup, period: 10, offset: 6, inherits: true, policy: EveryNode, alert: true, flow: true, pool: {name: net, limit: 2}, after: [[report, failure], [orders, success], [users, always]], lasts: 0.7}
    - {name: digest, period: 10, offset: 6, inherits: true, policy: EveryNode, delay: 4.0, alert: true, alert_on_missed: true, flow: true, pool: {name: db, limit: 1, max_wait: 3}, after: [[cleanup, success]], lasts: 1.22}
    - {name: archive, period: 10, offset: 6, inherits: true, policy: EveryNode, retries: 1, delay: 1.0, alert: true, alert_on_missed: true, flow: true, pool: {name: db, limit: 1, max_wait: 3}, after: [[report, success], [digest, failure]], lasts: 1.96, fails: waves}
    - {name: tick, period: 20}
  events:
    - {kind: kill, at: 21.26, length: 2.55, cue: append, variant: true}
    - {kind: kill, at: 22.25, length: 1.09, target: follower, cue: append}

a fast clock is corrected while the backlog of a restart runs:
  setup: single
  seed: 0
  machines: a
  jobs:
    - {name: slow, period: 6, offset: 1, lasts: 3.0}
  events:
    - {kind: stop, at: 12.07, length: 8.8}
    - {kind: clock, at: 18.86, length: 3.07, amount: 25}
