# The excused findings of CI's seeds, by seed and excuse. `make snapshot-excused` writes this file.
# A seed's test fails if one of its counts grows.
both 0: {}
both 1: {}
both 2:
  prefer_leader_without_store: 7
both 3: {}
both 4:
  prefer_leader_without_store: 1
  result_follows_interruption: 1
  silent_when_judged: 2
both 5:
  outlived_its_daemon: 2
both 6: {}
both 7: {}
both 8: {}
both 9: {}
both 10: {}
both 11:
  prefer_leader_without_store: 12
log 0: {}
log 1:
  handover_without_state: 3
  lost_log_without_state: 96
log 2:
  handover_without_state: 1
log 3:
  job_was_edited: 1
log 4:
  handover_without_state: 4
log 5:
  decided_without_the_log: 1
  handover_without_state: 1
  prefer_leader_without_store: 15
log 6: {}
log 7:
  handover_without_state: 2
log 8:
  handover_without_state: 2
  lost_log_without_state: 34
  node_down_without_state: 2
  prefer_leader_without_store: 9
log 9: {}
log 10:
  prefer_leader_without_store: 6
log 11:
  handover_without_state: 1
  node_down_without_state: 2
log 12: {}
log 13: {}
log 14:
  node_down_without_state: 6
single 0: {}
single 1: {}
single 2:
  died_with_the_only_copy: 2
  one_was_written_by_fast_clock: 5
single 3:
  job_was_edited: 1
single 4:
  died_with_the_only_copy: 7
  retry_died_with_its_node: 1
single 5: {}
single 6: {}
single 7: {}
single 8:
  died_with_the_only_copy: 12
  one_is_unknown: 5
  result_follows_interruption: 1
  result_was_never_stored: 3
  stopped_without_state: 4
single 9: {}
single 10: {}
single 11:
  died_with_the_only_copy: 16
  result_was_never_stored: 2
  skipped_after_unstored_start: 4
  start_was_never_stored: 2
single 12: {}
single 13: {}
single 14:
  died_with_the_only_copy: 8
  one_was_written_by_fast_clock: 1
single 15: {}
single 16:
  job_was_removed: 1
  reporter_was_removed: 1
single 17:
  crowded_out_by_fast_clock: 3
  one_was_written_by_fast_clock: 5
single 18: {}
single 19: {}
single 20: {}
single 21:
  died_with_the_only_copy: 60
  report_had_nowhere_to_go: 1
  retry_died_with_its_node: 3
  skipped_after_unstored_start: 12
  start_was_never_stored: 1
single 22: {}
single 23: {}
single 24:
  died_with_the_only_copy: 2
single 25:
  died_with_the_only_copy: 2
  report_had_nowhere_to_go: 2
  result_was_never_stored: 2
  skipped_after_unstored_start: 2
single 26:
  died_with_the_only_copy: 7
  skipped_after_unstored_start: 3
single 27: {}
single 28: {}
single 29: {}
single-renamed 0: {}
single-renamed 1: {}
single-renamed 2:
  new_name_began_under_wrong_clock: 1
  one_was_written_by_fast_clock: 1
single-renamed 3:
  result_was_never_stored: 3
single-renamed 4:
  given_up_under_new_name: 1
both-renamed 0:
  result_was_never_stored: 1
both-renamed 1: {}
no-claims 0:
  attempt_was_interrupted: 1
  died_with_the_only_copy: 8
  due_during_handover: 8
  handover_found_later: 2
  outlived_its_daemon: 1
  result_was_never_stored: 3
  skipped_after_unstored_start: 3
  start_was_never_stored: 1
no-claims 1: {}
no-claims 2:
  due_during_handover: 2
  handover_found_later: 1
  prefer_leader_without_store: 1
  skipped_by_another_node: 10
no-claims 3:
  due_during_handover: 1
  handover_found_later: 4
  job_was_removed: 3
  overtaken_before_takeover: 1
  skipped_by_another_node: 4
local-stores 0: {}
local-stores 1:
  handover_without_state: 2
local-stores 2:
  handover_without_state: 7
flow both 0: {}
flow both 1:
  retry_waited_too_long: 2
flow both 2:
  outlived_its_daemon: 1
flow both 3: {}
flow both 4: {}
flow both 5:
  admitted_before_the_forced_run: 1
flow log 0:
  handover_without_state: 5
  node_down_without_state: 10
flow log 1: {}
flow log 2:
  admitted_in_time: 1
  no_room_for_its_claim: 3
  node_down_without_state: 3
flow log 3: {}
flow log 4: {}
flow log 5:
  handover_without_state: 1
  node_down_without_state: 2
  one_is_unknown: 5
flow single 0: {}
flow single 1: {}
flow single 2: {}
flow single 3: {}
flow single 4:
  deadline_was_lost: 2
flow single 5: {}
