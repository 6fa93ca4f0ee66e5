---
# This is first, because apt runs needrestart.
- name: Exempt the service from needrestart
  ansible.builtin.copy:
    src: "{{ cronstable_checkout | expanduser | realpath }}/packaging/needrestart/cronstable.conf"
    dest: /etc/needrestart/conf.d/
    mode: "0644"
    directory_mode: "0755"
    force: false

- name: Install what a bare Debian lacks
  ansible.builtin.apt:
    name: "{{ cronstable_before.missing_packages }}"
    update_cache: true
    install_recommends: false
  when: cronstable_before.missing_packages | length > 0

- name: Create the user
  ansible.builtin.user:
    name: cronstable
    system: true
    home: /var/lib/cronstable
    create_home: false
  when: not cronstable_before.has_user

# systemd does not create it if the override names another StateDirectory. An existing one keeps its owner.
- name: Create the user's home
  ansible.builtin.command:
    cmd: install -d -o cronstable /var/lib/cronstable
    creates: /var/lib/cronstable

- name: Name the node for the links in its alerts
  ansible.builtin.copy:
    dest: /etc/default/cronstable
    content: "NODE_HOST={{ inventory_hostname }}\n"
    mode: "0600"
    force: false

# A check needs the new version too. It installs into a folder of its own, which the validation removes.
- name: Install the new version beside the old one
  when: not cronstable_before.is_installed
  check_mode: false
  block:
    - name: Copy the wheels
      ansible.builtin.copy:
        src: "{{ cronstable_bundle.path }}"
        dest: "{{ cronstable_before.environment }}/"
        mode: "0600"
        directory_mode: "0755"

    - name: Create the environment
      cronstable_node:
        step: install
        environment: "{{ cronstable_before.environment }}"
        bundle: "{{ cronstable_bundle.name }}"
        python: "{{ cronstable_python }}"
