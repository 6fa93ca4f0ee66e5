---
# With `async`, a broken connection or Ctrl-C does not leave the node drained or stopped.
- name: Drain, wait for active runs, switch and check {{ cronstable_turn }}
  cronstable_node:
    step: upgrade
    environment: "{{ cronstable_before.environment }}"
    additions: "{{ cronstable_additions }}"
    run_timeout: "{{ cronstable_run_timeout }}"
    health_timeout: "{{ cronstable_health_timeout }}"
  # The step has its own timeouts. This limit would kill it, so it is a day longer.
  async: "{{ cronstable_run_timeout | int + 86400 }}"
  poll: 10
  any_errors_fatal: true
  when: inventory_hostname == cronstable_turn
