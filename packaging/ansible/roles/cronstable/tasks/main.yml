---
- name: Stop all nodes' tasks at the first failure
  any_errors_fatal: true
  block:
    - name: Read the folder and the wheels
      ansible.builtin.import_tasks: read.yml

    - name: Inspect the node
      cronstable_node:
        step: inspect
        bundle: "{{ cronstable_bundle.name }}"
        python: "{{ cronstable_python }}"
        needs_ssh: "{{ 'ssh' in cronstable_plugins }}"
      register: cronstable_before

    - name: Say what a new node would get
      ansible.builtin.debug:
        msg: cronstable would be installed. Its files cannot be validated before that.
      changed_when: true
      when: ansible_check_mode and not cronstable_before.is_set_up

    - name: Prepare the node, without touching its daemon
      when: cronstable_before.is_set_up or not ansible_check_mode
      block:
        - name: Install the environment
          ansible.builtin.import_tasks: install.yml

        - name: Validate the files
          ansible.builtin.import_tasks: validate.yml

    - name: Show the warnings and the changes
      ansible.builtin.debug:
        msg: "{{ cronstable_plan.report }}"
      vars:
        cronstable_reports: >-
          {{ ansible_play_hosts | map('extract', hostvars, 'cronstable_plan') | map(attribute='report', default='') }}
      # Of the nodes with the same report, only the first shows it.
      when:
        - cronstable_plan.report | default([]) | length > 0
        - ansible_play_hosts[cronstable_reports.index(cronstable_plan.report)] == inventory_hostname

    - name: Change the daemons
      ansible.builtin.import_tasks: apply.yml
      when: not ansible_check_mode
