---
- name: Work on your own machine, once for all nodes  # noqa: run-once[task] - the role needs the linear strategy
  run_once: true
  block:
    - name: Check that all nodes take part
      ansible.builtin.assert:
        that: ansible_play_batch | length == ansible_play_hosts_all | length
        fail_msg: >-
          This play lacks {{ ansible_play_hosts_all | difference(ansible_play_batch) | join(', ') }}.
          Do not use `serial`, and leave out a failed node with --limit.
        quiet: true

    # The next task hides its errors too.
    - name: Check the folder
      ansible.builtin.set_fact:
        cronstable_is_readable: "{{ lookup('cronstable_folder', cronstable_folder_path) | length > 0 }}"

    - name: Read the folder
      ansible.builtin.set_fact:
        cronstable_files: "{{ lookup('cronstable_folder', cronstable_folder_path) }}"
      no_log: true

    - name: Build or find the wheels
      ansible.builtin.set_fact:
        cronstable_bundle: >-
          {{ lookup('cronstable_bundle', cronstable_checkout | expanduser,
                    folder=cronstable_wheels_path, plugins=cronstable_plugins, packages=cronstable_packages) }}
