---
- name: Log in to the state store of the new files
  cronstable_node:
    step: log_in
    environment: "{{ cronstable_before.environment }}"
    files: "{{ cronstable_files }}"
    additions: "{{ cronstable_additions }}"
  when: cronstable_plan.needs_login

# The version comes before the files, because an old daemon refuses new keys. The leader is last, to hand over once.
- name: Restart the running nodes, one at a time
  ansible.builtin.include_tasks: upgrade.yml
  loop: >-
    {{ ansible_play_hosts | zip(ansible_play_hosts | map('extract', hostvars, 'cronstable_plan'))
       | selectattr('1.needs_restart') | sort(attribute='1.is_leader') | map('first') }}
  loop_control:
    loop_var: cronstable_turn

- name: Check that all nodes still answer
  ansible.builtin.ping:

- name: Replace the files, and reload
  cronstable_node:
    step: deploy
    environment: "{{ cronstable_before.environment }}"
    commit: "{{ cronstable_review.commit }}"
    files: "{{ cronstable_files }}"
    additions: "{{ cronstable_additions }}"
  register: cronstable_deployed

- name: Start a daemon that is not running
  cronstable_node:
    step: start

- name: Check the health, and that all nodes run the same jobs
  cronstable_node:
    step: check
    files: "{{ cronstable_files }}"
    additions: "{{ cronstable_additions }}"
    reloaded_at: "{{ cronstable_deployed.reloaded_at }}"
    health_timeout: "{{ cronstable_health_timeout }}"
  register: cronstable_after

- name: Show what was deployed  # noqa: run-once[task] - the role needs the linear strategy
  ansible.builtin.debug:
    msg: "{{ cronstable_review.lines }}"
  run_once: true
  when: cronstable_review.lines | length > 0

- name: Show the result
  ansible.builtin.debug:
    msg: "{{ cronstable_after.summary }}"

- name: Warn of a live node that was left out
  ansible.builtin.debug:
    msg: >-
      WARNING: {{ cronstable_after.live_nodes }} nodes are up, and only {{ ansible_play_hosts | length }} got this
      deployment. Another one can become the leader with its old jobs.
  when: inventory_hostname == ansible_play_hosts[0] and cronstable_after.live_nodes > ansible_play_hosts | length
