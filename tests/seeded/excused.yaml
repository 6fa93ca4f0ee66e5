# The excused findings of the first 75 seeds, by seed and excuse. `make snapshot-excused` writes this file.
# A seed's test fails if one of its counts grows. A seed that is not listed has none.
2:
  handover_without_state: 2
6:
  job_was_withdrawn: 1
9:
  died_with_the_only_copy: 4
  handover_without_state: 1
  result_was_never_stored: 1
11:
  decided_without_the_log: 4
  due_during_handover: 1
  silent_when_judged: 1
  skipped_by_another_node: 5
20:
  prefer_leader_without_store: 3
27:
  died_with_the_only_copy: 6
  handover_without_state: 1
  one_is_unknown: 3
31:
  died_with_the_only_copy: 12
  retry_died_with_its_node: 2
  skipped_after_unstored_start: 5
34:
  handover_without_state: 1
35:
  edit_dated_by_wrong_clock: 2
36:
  prefer_leader_without_store: 2
  skipped_by_another_node: 2
49:
  handover_without_state: 3
  loaded_by_fast_clock_without_state: 4
  node_down_without_state: 7
52:
  node_down_without_state: 1
56:
  repeat_after_fault: 3
  retry_died_with_its_node: 1
59:
  counts_as_interrupted: 1
  outlived_its_daemon: 3
60:
  crowded_out_by_fast_clock: 1
  one_was_written_by_fast_clock: 2
61:
  prefer_leader_without_store: 18
  skipped_by_another_node: 23
64:
  died_with_the_only_copy: 4
  skipped_after_unstored_start: 2
66:
  attempt_was_interrupted: 1
  counts_as_interrupted: 1
  result_follows_interruption: 2
  result_was_never_stored: 1
  silent_when_judged: 1
67:
  prefer_leader_without_store: 1
74:
  handover_without_state: 2
  node_down_without_state: 9
  result_was_never_stored: 1
