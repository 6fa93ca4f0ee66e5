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

    - name: Review the plan
      ansible.builtin.import_tasks: review.yml

    # An import would print each skipped task, and push the plan of a check off the screen.
    - name: Change the daemons
      ansible.builtin.include_tasks:
        file: apply.yml
        apply:
          any_errors_fatal: true
      when: not ansible_check_mode
