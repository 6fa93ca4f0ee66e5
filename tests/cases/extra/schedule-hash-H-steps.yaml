id: hash-H-steps
source: house rule
kind: schedule
input:
  schedule: H/15 H/6 H * *
  jobs: 5000
  name_pattern: '{i}.example'
expected:
  same_value_for_same_name_across_processes: true
  distinct_minute_hour_pairs_at_least: 85
  day_of_month_H_range:
  - 1
  - 28
why: The minute and hour offsets are hashed independently, which gives 15 times 6 pairs.
