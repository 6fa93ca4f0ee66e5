---
# The version comes before the files, because an old daemon refuses new keys. The leader is last, to hand over once.
- name: Upgrade the running nodes, one at a time
  ansible.builtin.include_tasks: upgrade.yml
  loop: >-
    {{ ansible_play_hosts | zip(ansible_play_hosts | map('extract', hostvars, 'cronstable_plan'))
       | selectattr('1.needs_upgrade') | sort(attribute='1.is_leader') | map('first') }}
  loop_control:
    loop_var: cronstable_turn

- name: Check that all nodes still answer
  ansible.builtin.ping:

- name: Replace the files, and reload
  cronstable_node:
    step: deploy
    files: "{{ cronstable_files }}"
  register: cronstable_deployed

- name: Start a daemon that is not running
  cronstable_node:
    step: start
    environment: "{{ cronstable_before.environment }}"

- name: Check the health, and that all nodes run the same jobs
  cronstable_node:
    step: check
    files: "{{ cronstable_files }}"
    reloaded_at: "{{ cronstable_deployed.reloaded_at }}"
    health_timeout: "{{ cronstable_health_timeout }}"
  register: cronstable_after

- name: Show the result
  ansible.builtin.debug:
    msg: "{{ cronstable_after.summary }}"

- name: Warn of a live node that was left out
  ansible.builtin.debug:
    msg: >-
      WARNING: {{ cronstable_after.live_nodes }} nodes are up, and only {{ ansible_play_hosts | length }} got this
      deployment. Another one can become the leader with its old jobs.
  when: inventory_hostname == ansible_play_hosts[0] and cronstable_after.live_nodes > ansible_play_hosts | length
