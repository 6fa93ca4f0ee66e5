# Plans that once broke a promise. `seed` decides only which store calls are lost or slow, and whether rows are batched.
#
#   python -m tests.fates --setup both --seed 17 --print-plan     # an entry for this file
#   python -m tests.fates --case "the log is lost" --verbose      # the timeline of an entry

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
  faults:
    - {kind: freeze, at: 22.0, length: 25.0}

a clock jumps forward before the downtime is settled:
  setup: single
  seed: 892
  machines: a
  jobs:
    - {name: tick, period: 2, offset: 1}
    - {name: outlast, period: 6, offset: 5, fails: always, retries: 3, delay: 4.0}
  faults:
    - {kind: clock, at: 11.06, length: 11.49, amount: -31536000}
    - {kind: kill, at: 22.52, length: 9.56, cue: failing}
    - {kind: state-lossy, at: 29.43, length: 37.83}

a fast clock dates the checkpoint of a new job:
  setup: single
  seed: 928
  machines: a
  jobs:
    - {name: outlast, period: 6, fails: always, retries: 3, delay: 4.0}
  faults:
    - {kind: all-down, at: 16.66, length: 0.98, cue: failed}
    - {kind: boot-clock, at: 17.12, length: 2.69, amount: 25, variant: true}
    - {kind: stop, at: 19.09, length: 16.76, cue: failing, variant: true}

a new log's window holds an old time of a Forbid job:
  setup: both
  seed: 951
  machines: abc
  jobs:
    - {name: long, period: 5, offset: 4, lasts: 12.5, forbid: true}
  faults:
    - {kind: cancel, at: 23.25, length: 16.48, target: follower, job: long}
    - {kind: all-down, at: 32.51, length: 1.01, cue: append}
    - {kind: new-store, at: 40.14, length: 3.14, variant: true}
    - {kind: all-down, at: 42.47, length: 14.06, cue: append}

the release of a retry's lock fails:
  setup: both
  seed: 958
  machines: ab
  jobs:
    - {name: doomed, period: 15, offset: 4, lasts: 1.0, fails: always, retries: 2, delay: 1.0}
  faults:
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
  faults:
    - {kind: redeploy, at: 16.35, length: 6.16, job: plot, edit: disable}
    - {kind: full, at: 24.92, length: 15.13}
    - {kind: redeploy, at: 39.73, length: 7.43, variant: true, job: flaky, edit: add}

a slow clock makes the newest rows look like old ones:
  setup: single
  seed: 1072
  machines: a
  jobs:
    - {name: tick, period: 1}
  faults:
    - {kind: boot-clock, at: 20.24, length: 1.02, amount: -25}
    - {kind: boot-clock, at: 30.53, length: 2.93, amount: -25, variant: true}

a rollback forgets the end of a run:
  setup: both
  seed: 1079
  machines: ab
  jobs:
    - {name: rare, period: 60, offset: 16, lasts: 3.0}
  faults:
    - {kind: rollback, at: 16.55, length: 8.11}
    - {kind: state-outage, at: 26, length: 14, target: all}
    - {kind: drain, at: 28, length: 14, variant: true}

a report is delivered while its daemon writes a handover note:
  setup: log
  seed: 1124
  machines: ab
  jobs:
    - {name: long, period: 5, offset: 1, lasts: 12.5}
    - {name: broken, period: 6, offset: 4, lasts: 3.0, fails: always, alert: true}
  faults:
    - {kind: stop, at: 60.3, length: 32.97, cue: failed}

the log is full twice within a minute:
  setup: log
  seed: 1089
  machines: ab
  jobs:
    - {name: tick, period: 2, offset: 1}
  faults:
    - {kind: no-room, at: 14.81, length: 16.77}
    - {kind: no-room, at: 49.22, length: 27.39}

a retry ends before its failure is reported:
  setup: both
  seed: 1096
  machines: ab
  jobs:
    - {name: flaky, period: 30, offset: 12, lasts: 1.5, fails: first, retries: 2, delay: 7.0}
  faults:
    - {kind: all-down, at: 12.32, length: 42.27, cue: append, variant: true}

a run ends on a drained node while the leader is away:
  setup: log
  seed: 1315
  machines: ab
  jobs:
    - {name: long, period: 60, offset: 25, lasts: 4.5}
  faults:
    - {kind: drain, at: 25, length: 55, variant: true}
    - {kind: log-outage, at: 28.5, length: 45, variant: true}

the log is lost after early starts:
  setup: log
  seed: 55
  machines: ab
  jobs:
    - {name: tick, period: 2}
  faults:
    - {kind: clock, at: 20, length: 3, amount: 25}
    - {kind: new-store, at: 26, length: 1}

a trim without a record takes the list of jobs:
  setup: log
  seed: 1356
  machines: ab
  jobs:
    - {name: tick, period: 3, offset: 2}
    - {name: doomed, period: 15, offset: 8, lasts: 1.0, fails: always, retries: 2, delay: 4.0}
    - {name: flaky, period: 30, offset: 2, lasts: 1.5, fails: first, retries: 2, delay: 7.0}
    - {name: long, period: 10, offset: 8, lasts: 4.5, forbid: true}
    - {name: gated, period: 5, offset: 4, gated: true}
  faults:
    - {kind: redeploy, at: 12.88, length: 15.41, target: follower, job: gated, edit: disable}
    - {kind: redeploy, at: 35.25, length: 15.1, job: flaky, edit: disable}
    - {kind: boot-clock, at: 39.65, length: 2.59, target: follower, amount: 2, job: tick, edit: rename}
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
    - {name: doomed, period: 15, offset: 11, lasts: 1.0, fails: always, retries: 2, delay: 4.0, alert: true}
    - {name: each, period: 5, offset: 3, on_missed: run-all}
  faults:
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
    - {name: flaky, period: 20, offset: 7, lasts: 1.5, fails: first, retries: 2}
    - {name: local, period: 10, offset: 1, policy: EveryNode, fails: waves}
    - {name: prefer, period: 3, policy: PreferLeader}
    - {name: outlast, period: 6, offset: 2, fails: always, retries: 3, delay: 4.0}
    - {name: plot, period: 3, on_missed: run-all}
  faults:
    - {kind: drain, at: 24.95, length: 3.2, target: follower}
    - {kind: drain, at: 20.64, length: 3.17, variant: true}
    - {kind: pause, at: 13.54, length: 15.56, job: tick, edit: remove}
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
    - {name: outlast, period: 6, fails: always, retries: 3, delay: 4.0}
    - {name: broken, period: 10, offset: 2, lasts: 3.0, fails: always, alert: true}
    - {name: doomed, period: 30, offset: 1, lasts: 1.0, fails: always, retries: 2, delay: 1.0, alert: true}
    - {name: gated, period: 5, offset: 1, gated: true}
  faults:
    - {kind: drain, at: 18.5, length: 9.24}
    - {kind: drain, at: 11.97, length: 59.63, variant: true}
    - {kind: drain, at: 17.51, length: 12.93, target: follower, variant: true}
    - {kind: full, at: 15.2, length: 53.38}
    - {kind: boot-clock, at: 18.46, length: 55.69, amount: -3600, variant: true, job: gated, edit: disable}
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
    - {name: long, period: 10, offset: 4, lasts: 12.5, forbid: true}
    - {name: each, period: 15, offset: 10, lasts: 0.4, on_missed: run-all}
    - {name: once, period: 10, offset: 7, on_missed: run-once, alert: true, alert_on_missed: true}
  faults:
    - {kind: boot-clock, at: 23.6, length: 2.66, amount: 3600, job: tick, edit: disable}
    - {kind: boot-clock, at: 25.97, length: 13.87, target: follower, amount: 25, job: rare, edit: command}
    - {kind: boot-clock, at: 56.82, length: 15.59, target: follower, amount: 2, job: long, edit: rename}
    - {kind: stop, at: 67.3, length: 15.43, cue: failing}

a rollback brings trimmed records back:
  setup: both
  seed: 1505
  machines: ab
  jobs:
    - {name: tick, period: 3}
    - {name: gated, period: 5, offset: 3, gated: true}
    - {name: prefer, period: 4, offset: 1, policy: PreferLeader}
    - {name: flaky, period: 12, offset: 3, lasts: 1.5, fails: first, retries: 2}
    - {name: outlast, period: 10, offset: 6, policy: EveryNode, fails: always, retries: 3, delay: 4.0}
    - {name: plot, period: 10, offset: 3, lasts: 0.5, fails: always, retries: 1, delay: 8.0, alert: true}
  faults:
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
    - {name: orders, period: 15, offset: 12, lasts: 2.25, delay: 4.0, on_missed: run-all, alert: true, pool: {name: db, limit: 1}, flow: true}
    - {name: users, period: 15, offset: 12, lasts: 1.35, delay: 1.0, on_missed: run-all, alert: true, alert_on_missed: true, pool: {name: db, limit: 1}, flow: true}
    - {name: report, period: 15, offset: 12, lasts: 4.0, fails: always, delay: 1.0, forbid: true, on_missed: run-all, alert: true, alert_on_missed: true, after: [[users, success]], inherits: true, flow: true}
    - {name: cleanup, period: 15, offset: 12, lasts: 1.35, on_missed: run-all, alert: true, pool: {name: db, limit: 1}, after: [[users, success], [report, success]], inherits: true, queue: true, flow: true}
    - {name: digest, period: 30, offset: 20, lasts: 4.0, delay: 1.0, alert: true, after: [[orders, failure]], flow: true}
    - {name: archive, period: 15, offset: 12, lasts: 2.25, delay: 4.0, on_missed: run-all, alert: true, alert_on_missed: true, pool: {name: db, limit: 1}, after: [[users, success], [report, success]], inherits: true, queue: true, flow: true}
    - {name: solo, period: 6, offset: 5, lasts: 0.36, fails: first, retries: 1, on_missed: run-all, alert: true, pool: {name: db, limit: 1}, flow: true}
    - {name: tick, period: 20}
  faults:
    - {kind: clock, at: 20.02, length: 37.61, amount: -25, variant: true, edit: limit}
    - {kind: kill, at: 40.87, length: 8.0, cue: append, variant: true, edit: pool}
    - {kind: clock, at: 30.97, length: 9.31, amount: -31536000, variant: true, edit: when}
    - {kind: clock, at: 52.61, length: 9.5, amount: 25}
    - {kind: clock, at: 71.53, length: 1.09, amount: 2, edit: split}
    - {kind: kill, at: 72.53, length: 1.16, cue: failing, variant: true}

a daemon resumes saved waits and stops at once:
  setup: single
  seed: 1054
  machines: a
  jobs:
    - {name: orders, period: 20, offset: 7, delay: 1.0, alert: true, alert_on_missed: true, pool: {name: net, limit: 1}, flow: true}
    - {name: users, period: 20, offset: 7, lasts: 4.0, fails: first, retries: 1, delay: 1.0, forbid: true, alert: true, pool: {name: db, limit: 2, max_wait: 3}, flow: true}
    - {name: stock, period: 20, offset: 7, lasts: 0.7, alert: true, alert_on_missed: true, pool: {name: net, limit: 1}, flow: true}
    - {name: prices, period: 20, offset: 7, fails: waves, retries: 2, delay: 4.0, alert: true, alert_on_missed: true, pool: {name: db, limit: 2, max_wait: 3}, flow: true}
    - {name: report, period: 20, offset: 4, lasts: 2.5, delay: 1.0, forbid: true, alert: true, pool: {name: db, limit: 2, max_wait: 3}, after: [[stock, failure]], flow: true}
    - {name: cleanup, period: 20, offset: 7, lasts: 0.7, delay: 4.0, alert: true, alert_on_missed: true, pool: {name: db, limit: 2, max_wait: 3}, after: [[users, success]], inherits: true, flow: true}
    - {name: digest, period: 60, offset: 7, lasts: 6.5, alert: true, alert_on_missed: true, pool: {name: db, limit: 2, max_wait: 3}, after: [[stock, success], [cleanup, success]], flow: true}
    - {name: archive, period: 20, offset: 4, lasts: 6.5, delay: 4.0, alert: true, pool: {name: db, limit: 2, max_wait: 3}, after: [[report, failure]], inherits: true, flow: true}
    - {name: tick, period: 2}
  faults:
    - {kind: redeploy, at: 16.54, length: 16.78, target: follower, variant: true, job: users, edit: command}
    - {kind: redeploy, at: 49.42, length: 1.03, job: stock, edit: disable}
    - {kind: redeploy, at: 61.56, length: 8.22, target: follower, variant: true, job: prices, edit: remove}
    - {kind: redeploy, at: 63.45, length: 15.53, variant: true, job: digest, edit: reschedule}
    - {kind: redeploy, at: 67.82, length: 16.52, job: archive, edit: reschedule}

a retry starts during an outage that outlasts its claim:
  setup: both
  seed: 3055
  machines: ab
  jobs:
    - {name: orders, period: 10, offset: 1, lasts: 0.7, fails: always, retries: 1, delay: 1.0, alert: true, alert_on_missed: true, queue: true, rerun: true, flow: true}
    - {name: users, period: 10, offset: 1, delay: 4.0, forbid: true, on_missed: run-all, alert: true, alert_on_missed: true, pool: {name: db, limit: 1, max_wait: 8}, flow: true}
    - {name: report, period: 10, offset: 1, lasts: 4.0, fails: always, retries: 1, on_missed: run-all, alert: true, after: [[orders, success]], inherits: true, flow: true}
    - {name: cleanup, period: 60, offset: 10, delay: 4.0, forbid: true, alert: true, alert_on_missed: true, pool: {name: db, limit: 1, max_wait: 8}, after: [[orders, success], [report, success]], flow: true}
    - {name: digest, period: 10, offset: 4, fails: first, retries: 2, delay: 1.0, on_missed: run-all, alert: true, pool: {name: db, limit: 1, max_wait: 8}, after: [[orders, success]], flow: true}
    - {name: local, period: 6, offset: 3, policy: EveryNode, lasts: 6.5, delay: 4.0, on_missed: run-all, alert: true, alert_on_missed: true, pool: {name: db, limit: 1, max_wait: 8}, flow: true}
    - {name: tick, period: 20}
  faults:
    - {kind: rerun, at: 61.18, length: 0, variant: true, job: orders}
    - {kind: rerun, at: 30, length: 0, job: digest}
    - {kind: rerun, at: 62.23, length: 0, job: report}
    - {kind: cancel, at: 22.38, length: 8.47, job: local}
    - {kind: cancel, at: 64.57, length: 13.32, job: local}
    - {kind: cancel, at: 24.15, length: 27.33, job: local}
    - {kind: state-outage, at: 21.8, length: 37.69, target: all, cue: append, edit: when}
    - {kind: freeze, at: 64.22, length: 30.36, edit: when}

a newer run of a parent ends the retry that a stopped leader left:
  setup: both
  seed: 3002
  machines: ab
  jobs:
    - {name: orders, period: 10, offset: 8, policy: PreferLeader, lasts: 1.28, fails: waves, retries: 2, delay: 1.0, alert: true, pool: {name: db, limit: 1}, flow: true}
    - {name: users, period: 10, offset: 8, policy: PreferLeader, lasts: 0.22, fails: waves, retries: 2, delay: 4.0, on_missed: run-all, alert: true, alert_on_missed: true, pool: {name: db, limit: 1}, rerun: true, flow: true}
    - {name: report, period: 10, offset: 8, fails: first, retries: 1, delay: 1.0, on_missed: run-all, alert: true, pool: {name: net, limit: 3}, after: [[orders, always], [users, failure]], inherits: true, queue: true, flow: true}
    - {name: cleanup, period: 10, offset: 8, lasts: 1.28, delay: 4.0, alert: true, alert_on_missed: true, pool: {name: db, limit: 1}, after: [[users, success]], inherits: true, flow: true}
    - {name: solo, period: 6, offset: 1, policy: PreferLeader, lasts: 0.13, delay: 4.0, forbid: true, on_missed: run-all, alert: true, alert_on_missed: true, pool: {name: db, limit: 1}, flow: true}
    - {name: tick, period: 3}
  faults:
    - {kind: stop, at: 18.36, length: 32, edit: unlink}
    - {kind: rolling, at: 26.37, length: 6.56, job: solo, edit: reschedule}
    - {kind: receiver, at: 51.87, length: 14.4}
    - {kind: kill, at: 62.84, length: 11.27, variant: true, edit: split}
    - {kind: redeploy, at: 60.4, length: 12.09, job: report, edit: when}
    - {kind: rolling, at: 64.81, length: 16.6, job: report, edit: add}

an occurrence is sent back to wait just after its claim:
  setup: both
  seed: 147
  machines: abc
  jobs:
    - {name: orders, period: 10, offset: 1, delay: 1.0, alert: true, pool: {name: db, limit: 2}, flow: true}
    - {name: users, period: 10, offset: 1, lasts: 0.7, fails: waves, retries: 1, alert: true, pool: {name: db, limit: 2}, flow: true}
    - {name: stock, period: 10, offset: 1, lasts: 1.5, fails: waves, delay: 1.0, alert: true, alert_on_missed: true, queue: true, flow: true}
    - {name: prices, period: 10, offset: 1, lasts: 4.0, delay: 1.0, alert: true, alert_on_missed: true, flow: true}
    - {name: report, period: 10, offset: 1, lasts: 0.7, fails: first, retries: 2, delay: 4.0, alert: true, pool: {name: db, limit: 2}, after: [[prices, success], [orders, success], [stock, success]], inherits: true, flow: true}
    - {name: cleanup, period: 10, offset: 1, delay: 4.0, alert: true, alert_on_missed: true, after: [[prices, success], [users, success]], inherits: true, flow: true}
    - {name: solo, period: 4, offset: 3, lasts: 1.2, fails: always, retries: 1, delay: 4.0, alert: true, pool: {name: db, limit: 2}, flow: true}
    - {name: tick, period: 20}
  faults:
    - {kind: rerun, at: 30, length: 0, variant: true, job: report}
    - {kind: rerun, at: 32.99, length: 0, variant: true, job: report}
    - {kind: rerun, at: 56.62, length: 0, job: report}
    - {kind: drain, at: 57.4, length: 3.27}
    - {kind: drain, at: 34.0, length: 6.9, target: follower}
    - {kind: drain, at: 12.16, length: 7.79, variant: true}
    - {kind: full, at: 10.15, length: 16.34, target: follower, variant: true}
    - {kind: kill, at: 34.61, length: 3.36, cue: failing, edit: when}
    - {kind: full, at: 36.02, length: 14.29, edit: pool}
    - {kind: kill, at: 41.68, length: 2.91, cue: failed, variant: true}
    - {kind: full, at: 61.55, length: 0.96, variant: true, edit: split}
    - {kind: kill, at: 65.58, length: 12.63, cue: failed, edit: unlink}

a child looks for its parent before the saved waits are back:
  setup: single
  seed: 143
  machines: a
  jobs:
    - {name: orders, period: 30, offset: 23, lasts: 4.0, delay: 4.0, on_missed: run-all, alert: true, pool: {name: db, limit: 3, max_wait: 3}, queue: true, flow: true}
    - {name: users, period: 30, offset: 23, lasts: 6.5, fails: always, retries: 2, delay: 4.0, on_missed: run-all, alert: true, alert_on_missed: true, flow: true}
    - {name: stock, period: 30, offset: 23, lasts: 1.5, delay: 4.0, on_missed: run-all, alert: true, alert_on_missed: true, pool: {name: db, limit: 3, max_wait: 3}, flow: true}
    - {name: prices, period: 30, offset: 23, lasts: 1.5, on_missed: run-all, alert: true, pool: {name: net, limit: 2}, flow: true}
    - {name: report, period: 30, offset: 23, lasts: 1.5, fails: waves, delay: 1.0, on_missed: run-all, alert: true, alert_on_missed: true, pool: {name: db, limit: 3, max_wait: 3}, after: [[stock, success], [prices, always]], inherits: true, flow: true}
    - {name: cleanup, period: 10, offset: 8, lasts: 1.5, delay: 4.0, on_missed: run-all, alert: true, pool: {name: db, limit: 3, max_wait: 3}, after: [[stock, always]], flow: true}
    - {name: digest, period: 30, offset: 23, delay: 1.0, on_missed: run-all, alert: true, alert_on_missed: true, pool: {name: net, limit: 2}, after: [[stock, success], [prices, always], [report, success]], inherits: true, flow: true}
    - {name: archive, period: 15, offset: 11, lasts: 4.0, fails: always, retries: 1, delay: 4.0, forbid: true, on_missed: run-all, alert: true, alert_on_missed: true, after: [[report, success]], flow: true}
    - {name: solo, period: 6, offset: 5, lasts: 1.2, fails: always, on_missed: run-all, alert: true, pool: {name: db, limit: 3, max_wait: 3}, flow: true}
    - {name: tick, period: 2}
  faults:
    - {kind: rerun, at: 71.56, length: 0, job: orders}
    - {kind: rerun, at: 36.34, length: 0, variant: true, job: orders}
    - {kind: rerun, at: 72.17, length: 0, variant: true, job: report}
    - {kind: all-down, at: 23.7, length: 8, variant: true, edit: link}
    - {kind: redeploy, at: 39.39, length: 2.65, job: stock, edit: rename}
    - {kind: stop, at: 47.66, length: 31.53, target: follower, cue: failing, variant: true}
    - {kind: redeploy, at: 53.42, length: 11.89, variant: true, job: report, edit: unlink}
    - {kind: redeploy, at: 73.54, length: 9.46, job: report, edit: add}

a catch-up shares its pool with runs that are due:
  setup: both
  seed: 180
  machines: ab
  jobs:
    - {name: orders, period: 30, offset: 3, lasts: 4.0, fails: always, delay: 1.0, alert: true, alert_on_missed: true, pool: {name: db, limit: 1, max_wait: 3}, queue: true, rerun: true, flow: true}
    - {name: users, period: 30, offset: 3, fails: first, retries: 2, delay: 4.0, alert: true, rerun: true, flow: true}
    - {name: report, period: 30, offset: 3, lasts: 0.7, alert: true, alert_on_missed: true, pool: {name: db, limit: 1, max_wait: 3}, after: [[orders, success], [users, failure]], inherits: true, queue: true, rerun: true, flow: true}
    - {name: cleanup, period: 30, offset: 3, lasts: 2.47, delay: 1.0, alert: true, pool: {name: net, limit: 2, max_wait: 40}, after: [[orders, always]], inherits: true, flow: true}
    - {name: digest, period: 30, offset: 3, lasts: 2.47, fails: first, retries: 2, alert: true, pool: {name: net, limit: 2, max_wait: 40}, after: [[report, success], [cleanup, success]], inherits: true, flow: true}
    - {name: archive, period: 20, offset: 18, lasts: 0.95, delay: 4.0, alert: true, pool: {name: net, limit: 2, max_wait: 40}, after: [[report, success], [cleanup, failure], [users, success]], rerun: true, flow: true}
    - {name: local, period: 6, offset: 1, policy: EveryNode, lasts: 2.47, fails: first, retries: 1, alert: true, alert_on_missed: true, pool: {name: net, limit: 2, max_wait: 40}, flow: true}
    - {name: tick, period: 20}
  faults:
    - {kind: start, at: 65.12, length: 0, target: follower, job: digest}
    - {kind: start, at: 34.92, length: 0, target: follower, job: archive}
    - {kind: start, at: 65.28, length: 0, target: follower, variant: true, job: local}
    - {kind: start, at: 33.48, length: 0, target: follower, job: report}
    - {kind: start, at: 33.19, length: 0, target: follower, job: digest}
    - {kind: rollback, at: 23.24, length: 43.0, edit: link}

a follower stops while its manual run is in a pool:
  setup: both
  seed: 1012
  machines: ab
  jobs:
    - {name: orders, period: 20, offset: 1, lasts: 6.5, on_missed: run-all, alert: true, alert_on_missed: true, pool: {name: db, limit: 2, max_wait: 8}, rerun: true, flow: true}
    - {name: users, period: 20, offset: 1, lasts: 0.7, fails: waves, retries: 1, delay: 1.0, alert: true, queue: true, flow: true}
    - {name: stock, period: 20, offset: 1, lasts: 0.7, fails: always, retries: 1, on_missed: run-all, alert: true, pool: {name: db, limit: 2, max_wait: 8}, flow: true}
    - {name: prices, period: 20, offset: 1, lasts: 2.5, alert: true, alert_on_missed: true, rerun: true, flow: true}
    - {name: report, period: 20, offset: 1, lasts: 1.5, fails: always, on_missed: run-all, alert: true, pool: {name: net, limit: 3}, after: [[prices, failure]], inherits: true, flow: true}
    - {name: cleanup, period: 10, offset: 2, lasts: 6.5, forbid: true, on_missed: run-all, alert: true, pool: {name: db, limit: 2, max_wait: 8}, after: [[stock, success]], flow: true}
    - {name: digest, period: 30, offset: 24, lasts: 4.0, delay: 4.0, on_missed: run-all, alert: true, alert_on_missed: true, after: [[cleanup, success]], flow: true}
    - {name: archive, period: 20, offset: 1, lasts: 6.5, on_missed: run-all, alert: true, alert_on_missed: true, pool: {name: db, limit: 2, max_wait: 8}, after: [[digest, always], [prices, failure]], flow: true}
    - {name: solo, period: 5, offset: 2, lasts: 0.4, forbid: true, on_missed: run-all, alert: true, pool: {name: db, limit: 2, max_wait: 8}, flow: true}
    - {name: tick, period: 3}
  faults:
    - {kind: start, at: 41.2, length: 0, target: follower, job: cleanup}
    - {kind: start, at: 42.18, length: 0, job: archive}
    - {kind: start, at: 42.37, length: 0, target: follower, job: stock}
    - {kind: start, at: 64.0, length: 0, target: follower, job: cleanup}
    - {kind: start, at: 42.88, length: 0, target: follower, job: archive}
    - {kind: rolling, at: 24.59, length: 8.99, job: stock, edit: rename}
    - {kind: rolling, at: 39.0, length: 9.27, job: stock, edit: command}
    - {kind: rolling, at: 66.32, length: 2.82, variant: true, job: cleanup, edit: disable}
    - {kind: rolling, at: 66.92, length: 2.47, job: users, edit: pool}

a full log is trimmed without a copy of its waits:
  setup: log
  seed: 1002
  machines: abc
  jobs:
    - {name: orders, period: 20, offset: 11, lasts: 2.5, fails: first, retries: 2, delay: 1.0, alert: true, alert_on_missed: true, flow: true}
    - {name: users, period: 20, offset: 11, lasts: 0.7, fails: first, retries: 2, delay: 1.0, alert: true, alert_on_missed: true, rerun: true, flow: true}
    - {name: stock, period: 20, offset: 11, lasts: 4.0, fails: waves, retries: 2, forbid: true, alert: true, alert_on_missed: true, pool: {name: db, limit: 3, max_wait: 3}, flow: true}
    - {name: report, period: 20, offset: 11, lasts: 4.0, fails: waves, retries: 1, delay: 1.0, forbid: true, alert: true, alert_on_missed: true, pool: {name: db, limit: 3, max_wait: 3}, after: [[orders, success], [users, always]], inherits: true, flow: true}
    - {name: cleanup, period: 20, offset: 11, lasts: 4.0, delay: 1.0, alert: true, alert_on_missed: true, pool: {name: db, limit: 3, max_wait: 3}, after: [[stock, always], [orders, success]], inherits: true, queue: true, flow: true}
    - {name: digest, period: 20, offset: 11, lasts: 2.5, fails: always, retries: 1, alert: true, after: [[cleanup, success], [stock, success]], inherits: true, flow: true}
    - {name: tick, period: 20}
  faults:
    - {kind: no-room, at: 17.16, length: 50.07, variant: true}
    - {kind: freeze, at: 58.57, length: 8.0, cue: append, variant: true, edit: limit}
    - {kind: freeze, at: 71.67, length: 7.3}

occurrences wait through drains and repeated restarts of all nodes:
  setup: both
  seed: 1045
  machines: abc
  jobs:
    - {name: orders, period: 15, offset: 5, lasts: 0.7, delay: 4.0, on_missed: run-once, alert: true, alert_on_missed: true, pool: {name: db, limit: 3, max_wait: 3}, flow: true}
    - {name: users, period: 15, offset: 5, lasts: 2.25, fails: first, forbid: true, on_missed: run-once, alert: true, alert_on_missed: true, pool: {name: net, limit: 1}, flow: true}
    - {name: stock, period: 15, offset: 5, lasts: 6.5, delay: 4.0, on_missed: run-once, alert: true, alert_on_missed: true, pool: {name: db, limit: 3, max_wait: 3}, flow: true}
    - {name: prices, period: 15, offset: 5, lasts: 2.5, alert: true, alert_on_missed: true, flow: true}
    - {name: report, period: 15, offset: 5, lasts: 4.0, delay: 1.0, forbid: true, on_missed: run-once, alert: true, alert_on_missed: true, pool: {name: db, limit: 3, max_wait: 3}, after: [[orders, success], [stock, always], [users, success]], inherits: true, flow: true}
    - {name: cleanup, period: 15, offset: 5, lasts: 2.25, fails: always, retries: 2, delay: 4.0, alert: true, alert_on_missed: true, pool: {name: net, limit: 1}, after: [[prices, success]], inherits: true, flow: true}
    - {name: digest, period: 20, offset: 10, delay: 4.0, forbid: true, on_missed: run-once, alert: true, pool: {name: db, limit: 3, max_wait: 3}, after: [[stock, success], [cleanup, success]], rerun: true, flow: true}
    - {name: solo, period: 6, offset: 2, lasts: 1.2, delay: 1.0, on_missed: run-once, alert: true, pool: {name: db, limit: 3, max_wait: 3}, flow: true}
    - {name: tick, period: 3}
  faults:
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
  setup: single-renamed
  seed: 39
  machines: a
  jobs:
    - {name: tick, period: 2}
    - {name: once, period: 60, offset: 53, on_missed: run-once, alert: true, alert_on_missed: true}
    - {name: long, period: 5, offset: 4, lasts: 4.5}
    - {name: flaky, period: 30, offset: 20, lasts: 1.5, fails: first, retries: 2, delay: 7.0}
    - {name: broken, period: 6, offset: 5, fails: always, alert: true}
    - {name: each, period: 15, offset: 3, on_missed: run-all}
    - {name: rare, period: 60, offset: 16, alert: true, alert_on_missed: true}
    - {name: plot, period: 300, offset: 24, lasts: 0.5, fails: first, retries: 1, delay: 8.0}
  faults:
    - {kind: kill, at: 25.35, length: 14}
    - {kind: clock, at: 19.79, length: 8.24, target: follower, amount: 25}
    - {kind: clock, at: 47.63, length: 3.21, amount: 7}
    - {kind: clock, at: 65.54, length: 3.35, amount: 31536000, variant: true}

a fast clock planned the retry of a daemon that is killed and renamed:
  setup: single-renamed
  seed: 45
  machines: a
  jobs:
    - {name: tick, period: 2}
    - {name: outlast, period: 10, offset: 5, fails: always, retries: 3, delay: 4.0}
    - {name: broken, period: 10, offset: 2, lasts: 3.0, fails: always, alert: true}
    - {name: doomed, period: 15, offset: 12, lasts: 1.0, fails: always, retries: 2, delay: 4.0}
    - {name: local, period: 10, offset: 9, policy: EveryNode}
    - {name: gated, period: 5, offset: 3, gated: true}
    - {name: plot, period: 300, offset: 22, lasts: 0.5, fails: first, retries: 1, delay: 8.0}
  faults:
    - {kind: kill, at: 24.01, length: 14}
    - {kind: clock, at: 14.75, length: 8.7, amount: 3600, variant: true}
    - {kind: kill, at: 18.23, length: 7.51, cue: append, variant: true}
    - {kind: freeze, at: 31.31, length: 33.52, cue: failing, variant: true}

the row of a skip is lost in an outage, and its job is renamed:
  setup: single
  seed: 91004
  machines: a
  jobs:
    - {name: users, period: 10, offset: 6, lasts: 2.5, on_missed: run-all, flow: true}
    - {name: report, period: 10, offset: 6, on_missed: run-all, after: [[users, failure]], inherits: true, flow: true}
  faults:
    - {kind: state-outage, at: 47.49, length: 51.2, variant: true}
    - {kind: redeploy, at: 49.52, length: 7.71, job: report, edit: rename}

a run is cancelled in the instant in which its daemon is killed:
  setup: log
  seed: 91023
  machines: ab
  jobs:
    - {name: users, period: 10, offset: 7, lasts: 4.95, pool: {name: db, limit: 1}, flow: true}
    - {name: solo, period: 60, offset: 18, fails: always, pool: {name: db, limit: 1}, flow: true}
  faults:
    - {kind: cancel, at: 19.17, length: 1.12, job: users}
    - {kind: kill, at: 18.5, length: 28.43, cue: failing}

a rollback forgets that a job was removed:
  setup: log
  seed: 91030
  machines: ab
  jobs:
    - {name: tick, period: 2}
    - {name: prefer, period: 3, offset: 1, policy: PreferLeader}
  faults:
    - {kind: redeploy, at: 17.15, length: 7.09, variant: true, job: prefer, edit: remove}
    - {kind: rollback, at: 21.48, length: 13.16}

a restart of all nodes enables a parent after one of its times:
  setup: both
  seed: 23
  machines: abc
  jobs:
    - {name: orders, period: 20, offset: 15, lasts: 0.58, fails: first, retries: 2, delay: 1.0, on_missed: run-once, alert: true, pool: {name: db, limit: 1, max_wait: 40}, rerun: true, flow: true}
    - {name: users, period: 20, offset: 15, lasts: 1.55, fails: waves, retries: 2, alert: true, pool: {name: db, limit: 1, max_wait: 40}, queue: true, rerun: true, flow: true}
    - {name: stock, period: 20, offset: 15, lasts: 4.0, delay: 4.0, on_missed: run-once, alert: true, pool: {name: net, limit: 1, max_wait: 40}, queue: true, flow: true}
    - {name: report, period: 20, offset: 15, lasts: 2.52, fails: first, retries: 1, delay: 1.0, forbid: true, on_missed: run-once, alert: true, alert_on_missed: true, pool: {name: db, limit: 1, max_wait: 40}, after: [[orders, success]], inherits: true, flow: true}
    - {name: cleanup, period: 10, offset: 4, delay: 1.0, on_missed: run-once, alert: true, alert_on_missed: true, pool: {name: db, limit: 1, max_wait: 40}, after: [[users, failure], [stock, success], [report, success]], flow: true}
    - {name: digest, period: 10, offset: 6, lasts: 6.5, on_missed: run-once, alert: true, alert_on_missed: true, after: [[users, always], [stock, always]], flow: true}
  faults:
    - {kind: redeploy, at: 22.51, length: 3.31, job: stock, edit: add}
    - {kind: redeploy, at: 25.27, length: 8.87, variant: true, job: users, edit: disable}

a child catches up in order although its parent does not:
  setup: single
  seed: 26
  machines: a
  jobs:
    - {name: orders, period: 10, offset: 9, lasts: 6.5, fails: waves, delay: 4.0, on_missed: run-all, alert: true, alert_on_missed: true, pool: {name: db, limit: 3}, flow: true}
    - {name: users, period: 10, offset: 9, lasts: 1.5, delay: 4.0, on_missed: run-all, alert: true, alert_on_missed: true, pool: {name: db, limit: 3}, flow: true}
    - {name: report, period: 10, offset: 9, lasts: 0.7, delay: 1.0, on_missed: run-all, alert: true, alert_on_missed: true, pool: {name: db, limit: 3}, after: [[users, success], [orders, success]], inherits: true, flow: true}
    - {name: digest, period: 10, offset: 9, lasts: 2.5, delay: 1.0, forbid: true, on_missed: run-all, alert: true, alert_on_missed: true, pool: {name: db, limit: 3}, after: [[report, success]], inherits: true, flow: true}
  faults:
    - {kind: freeze, at: 66.88, length: 56.23, cue: failing, edit: pool}

a parent is skipped while the log is away:
  setup: both
  seed: 32
  machines: a
  jobs:
    - {name: orders, period: 60, offset: 13, lasts: 3.0, fails: always, flow: true}
    - {name: report, period: 60, offset: 13, after: [[orders, success]], inherits: true, flow: true}
    - {name: cleanup, period: 60, offset: 13, after: [[report, failure]], inherits: true, flow: true}
  faults:
    - {kind: log-outage, at: 15.5, length: 8}

a short read of the history begins with the rows of a slow clock:
  setup: single
  seed: 40
  machines: a
  jobs:
    - {name: tick, period: 2, offset: 1}
  faults:
    - {kind: clock, at: 17.7, length: 8.14, amount: -3600, variant: true}
    - {kind: all-down, at: 56.42, length: 2.51, variant: true}

a parent is renamed while its child waits, and is cancelled on one node:
  setup: both
  seed: 49
  machines: ab
  jobs:
    - {name: orders, period: 10, policy: EveryNode, lasts: 1.02, delay: 1.0, alert: true, pool: {name: db, limit: 1, max_wait: 8}, queue: true, flow: true}
    - {name: users, period: 10, policy: EveryNode, lasts: 1.66, delay: 4.0, forbid: true, alert: true, alert_on_missed: true, pool: {name: db, limit: 1, max_wait: 8}, flow: true}
    - {name: report, period: 10, policy: EveryNode, lasts: 1.66, fails: first, retries: 1, alert: true, alert_on_missed: true, pool: {name: db, limit: 1, max_wait: 8}, after: [[users, success], [orders, success]], inherits: true, flow: true}
  faults:
    - {kind: cancel, at: 21.57, length: 9.49, target: follower, variant: true, job: users}
    - {kind: reload, at: 21.5, length: 48.1, variant: true, job: users, edit: rename}

a stored wait leaves its pool's queue while the state store is away:
  setup: single
  seed: 54
  machines: a
  jobs:
    - {name: users, period: 20, offset: 17, lasts: 1.14, fails: first, retries: 2, delay: 4.0, alert: true, pool: {name: db, limit: 2, max_wait: 40}, flow: true}
    - {name: stock, period: 20, offset: 17, lasts: 4.92, alert: true, alert_on_missed: true, pool: {name: db, limit: 2, max_wait: 40}, flow: true}
    - {name: prices, period: 20, offset: 17, lasts: 4.92, delay: 4.0, alert: true, alert_on_missed: true, pool: {name: db, limit: 2, max_wait: 40}, flow: true}
    - {name: cleanup, period: 20, offset: 17, lasts: 1.89, delay: 1.0, alert: true, pool: {name: db, limit: 2, max_wait: 40}, after: [[stock, success]], inherits: true, flow: true}
    - {name: solo, period: 4, offset: 1, lasts: 0.91, fails: waves, forbid: true, alert: true, alert_on_missed: true, pool: {name: db, limit: 2, max_wait: 40}, flow: true}
  faults:
    - {kind: state-lossy, at: 33.86, length: 6.45, target: all, variant: true, edit: unlink}

a daemon freezes before it sums up its missed runs:
  setup: single-renamed
  seed: 44
  machines: a
  jobs:
    - {name: tick, period: 3, offset: 2}
    - {name: gated, period: 5, gated: true}
    - {name: local, period: 10, offset: 5, policy: EveryNode}
    - {name: outlast, period: 10, fails: always, retries: 3, delay: 4.0}
    - {name: prefer, period: 4}
    - {name: long, period: 5, offset: 1, lasts: 12.5}
    - {name: plot, period: 3, on_missed: run-all}
  faults:
    - {kind: redeploy, at: 14.61, length: 8.51, job: plot, edit: disable}
    - {kind: freeze, at: 27.08, length: 26.37, cue: append}
    - {kind: freeze, at: 61.75, length: 7.25, cue: failing}

a job is paused while its claim is resent:
  setup: both
  seed: 61
  machines: ab
  jobs:
    - {name: tick, period: 20, offset: 13}
  faults:
    - {kind: pause, at: 40.59, length: 45.7, variant: true, job: tick, edit: remove}
    - {kind: drain, at: 23.17, length: 8.69}
    - {kind: log-outage, at: 19.58, length: 13.19, target: all, cue: failing, variant: true}

a run-once job is due in the second in which a freeze ends:
  setup: single
  seed: 89
  machines: a
  jobs:
    - {name: solo, period: 4, offset: 3, lasts: 1.2, delay: 4.0, on_missed: run-once, alert: true, pool: {name: db, limit: 2, max_wait: 3}, flow: true}
  faults:
    - {kind: freeze, at: 52.85, length: 14.3, cue: append, variant: true, edit: split}

a parent is removed and added again without a state store:
  setup: log
  seed: 83
  machines: abc
  jobs:
    - {name: users, period: 30, offset: 9, fails: always, alert: true, alert_on_missed: true, pool: {name: db, limit: 2, max_wait: 8}, flow: true}
    - {name: stock, period: 30, offset: 9, fails: first, delay: 4.0, alert: true, alert_on_missed: true, pool: {name: net, limit: 1, max_wait: 3}, queue: true, flow: true}
    - {name: report, period: 15, offset: 10, lasts: 2.5, delay: 1.0, alert: true, after: [[users, failure], [stock, success]], flow: true}
  faults:
    - {kind: redeploy, at: 57.75, length: 12.75, job: stock, edit: remove}

a short read of the history begins with rows that were stored after an outage:
  setup: no-claims
  seed: 103
  machines: ab
  jobs:
    - {name: local, period: 6, offset: 1, policy: EveryNode, fails: waves}
  faults:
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
    - {name: broken, period: 6, offset: 2, fails: always, alert: true}
  faults:
    - {kind: stop, at: 25.67, length: 11.5, target: follower, cue: failing, variant: true}
    - {kind: clock, at: 55.97, length: 33.23, amount: -3600}
    - {kind: kill, at: 78.65, length: 56.22, cue: failing}

a fast clock leaves times of next year in a shared backlog:
  setup: no-claims
  seed: 91020
  machines: a
  jobs:
    - {name: each, period: 15, offset: 6, on_missed: run-all}
  faults:
    - {kind: boot-clock, at: 48.48, length: 1.19, amount: 31536000}

a log that was full has no list of jobs at a redeployment:
  setup: both
  seed: 132
  machines: abc
  jobs:
    - {name: tick, period: 3}
    - {name: flaky, period: 20, offset: 1, policy: PreferLeader, lasts: 1.5, fails: first, retries: 2}
    - {name: gated, period: 5, offset: 3, gated: true}
    - {name: long, period: 10, offset: 4, lasts: 4.5}
  faults:
    - {kind: full, at: 49.08, length: 7.48}
    - {kind: redeploy, at: 50.27, length: 44.68, job: tick, edit: remove}

a leader stops while the retry of a PreferLeader job waits:
  setup: both
  seed: 0
  machines: ab
  jobs:
    - {name: flaky, period: 30, offset: 20, policy: PreferLeader, lasts: 1.5, fails: first, retries: 2, delay: 7.0}
  faults:
    - {kind: stop, at: 23.0, length: 40.0}

a leader with a local store is killed as a retry starts:
  setup: local-stores
  seed: 0
  machines: ab
  jobs:
    - {name: doomed, period: 60, offset: 20, fails: always, retries: 3, delay: 4.0}
  faults:
    - {kind: kill, at: 21.0, length: 8.79, cue: failing, variant: true}

a run fails during a stop, and its node returns with a local store and an edited job:
  setup: local-stores
  seed: 0
  machines: ab
  jobs:
    - {name: doomed, period: 60, offset: 20, lasts: 1.0, fails: always, retries: 2, delay: 4.0}
  faults:
    - {kind: rolling, at: 20.2, length: 12.0, target: follower, job: doomed, edit: command}

a daemon without a state store stops during its catch-up:
  setup: log
  seed: 0
  machines: a
  jobs:
    - {name: each, period: 5, policy: EveryNode, lasts: 2.0, on_missed: run-all}
  faults:
    - {kind: freeze, at: 12.0, length: 30.0}
    - {kind: stop, at: 44.0, length: 1.0}

a local run takes the permit of a catch-up that waits for a full log:
  setup: both
  seed: 0
  machines: a
  jobs:
    - {name: each, period: 20, offset: 10, lasts: 3.0, on_missed: run-all, pool: {name: db, limit: 1}, flow: true}
    - {name: local, period: 120, offset: 79, policy: EveryNode, lasts: 12.0, pool: {name: db, limit: 1}, flow: true}
  faults:
    - {kind: stop, at: 5.0, length: 70.0}
    - {kind: no-room, at: 75.3, length: 3.6}

a slow clock is corrected just after its node has taken over without claims:
  setup: no-claims
  seed: 0
  machines: ab
  jobs:
    - {name: tick, period: 2}
    - {name: rare, period: 60, offset: 19}
  faults:
    - {kind: clock, at: 10.0, length: 13.0, target: follower, amount: -3600}
    - {kind: stop, at: 20.0, length: 5.0}

a launched retry dies with its leader, and the log stays full until the next occurrence fails:
  setup: both
  seed: 406
  machines: ab
  jobs:
    - {name: plot, period: 300, offset: 38}
    - {name: outlast, period: 10, offset: 1, fails: always, retries: 3, delay: 4.0}
  faults:
    - {kind: no-room, at: 37.33, length: 31.6}
    - {kind: kill, at: 39.86, length: 14}

a retry ends while a dead node holds its lock, and its daemon stops:
  setup: both-renamed
  seed: 429
  machines: ab
  jobs:
    - {name: outlast, period: 6, offset: 1, fails: always, retries: 3, delay: 4.0}
  faults:
    - {kind: kill, at: 14.6, length: 1}
    - {kind: all-down, at: 13.95, length: 13.27, cue: failing}
    - {kind: all-down, at: 22.45, length: 1.02, cue: failed, variant: true}
    - {kind: all-down, at: 38.15, length: 8.18, cue: failing, variant: true}
    - {kind: all-down, at: 69.01, length: 0.97, cue: failed}

an interrupted run is noticed after later runs have succeeded:
  setup: single-renamed
  seed: 522
  machines: a
  jobs:
    - {name: tick, period: 2}
    - {name: gated, period: 5, offset: 4, gated: true}
    - {name: broken, period: 10, lasts: 3.0, fails: waves, alert: true}
    - {name: local, period: 6, offset: 5, policy: EveryNode, fails: waves}
    - {name: once, period: 10, offset: 6, on_missed: run-once, alert_on_missed: true}
    - {name: plot, period: 300, offset: 15, lasts: 0.5, fails: always, retries: 1, delay: 8.0}
  faults:
    - {kind: kill, at: 19.54, length: 14}
    - {kind: state-lossy, at: 15.06, length: 8.35, target: all}
    - {kind: state-lossy, at: 29.34, length: 57.81, target: follower, variant: true}

a cancellation comes while a retry waits for its claim:
  setup: both
  seed: 679
  machines: ab
  jobs:
    - {name: doomed, period: 30, offset: 15, lasts: 1.0, fails: always, retries: 2, delay: 1.0}
  faults:
    - {kind: no-room, at: 15.91, length: 12.0}
    - {kind: cancel, at: 20.79, length: 1.0, variant: true, job: doomed}
    - {kind: drain, at: 24.54, length: 7.66}
