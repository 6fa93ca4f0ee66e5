---
- name: Review the plan, once for all nodes  # noqa: run-once[task] - the role needs the linear strategy
  run_once: true
  block:
    - name: Compare the risks with the confirmation
      ansible.builtin.set_fact:
        cronstable_review: >-
          {{ lookup('cronstable_review', cronstable_folder_path,
                    guard=none if cronstable_guard is none else cronstable_guard | bool,
                    plans=dict(ansible_play_hosts | zip(ansible_play_hosts | map('extract', hostvars, 'cronstable_plan')))) }}

    - name: Show the plan
      ansible.builtin.debug:
        msg: "{{ cronstable_review.lines }}"
      failed_when: cronstable_review.is_refused and not ansible_check_mode
      when: cronstable_review.lines | length > 0
