---
- name: Validate the files as the service's user
  cronstable_node:
    step: validate
    environment: "{{ cronstable_before.environment }}"
    bundle: "{{ cronstable_bundle.name }}"
    files: "{{ cronstable_files }}"
    additions: "{{ cronstable_additions }}"
  register: cronstable_plan

# This module prints each line on its own.
- name: Refuse a mistake
  ansible.builtin.debug:
    msg: "{{ cronstable_plan.errors }}"
  failed_when: true
  when: cronstable_plan.errors | length > 0

- name: Refuse jobs that differ between nodes
  ansible.builtin.debug:
    msg:
      - The nodes would have different jobs, because of a variable or of a file that only some of them have.
      - "Job set: {{ cronstable_plan.job_set_id }}"
      - "Files that are not from your folder: {{ cronstable_plan.foreign | join(', ') or 'none' }}"
  failed_when: true
  when: >-
    ansible_play_hosts | map('extract', hostvars, 'cronstable_plan') | selectattr('job_set_id', 'defined')
    | map(attribute='job_set_id') | unique | length > 1
