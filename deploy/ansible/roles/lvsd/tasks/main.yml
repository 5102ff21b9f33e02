# These tasks change nothing on a director that runs, except the source of its packages and new files with secrets.
# director.yml changes one after the other.
- name: Read the status
  ansible.builtin.command: lvsd status --json
  register: lvsd_status
  check_mode: false
  changed_when: false
  failed_when: false

- name: Name the directors in standby
  ansible.builtin.debug:
    msg: "{{ lvsd_before.node }} is in standby, and stays so until `lvsd node online`."
  when: lvsd_node_state == 'standby'

- name: Find the package manager
  ansible.builtin.setup:
    gather_subset: ["!all", "!min", pkg_mgr]
  when: "'pkg_mgr' not in ansible_facts"

- name: Add the package archive
  ansible.builtin.include_tasks: archive.yml
  when: lvsd_archive | length > 0

- name: Copy the package
  ansible.builtin.copy:
    src: "{{ lvsd_package }}"
    dest: "{{ lvsd_package_copy }}"
    mode: "0644"
  check_mode: false # the next task reads it
  when: lvsd_package | length > 0

- name: Install lvsd, or find out whether a running one needs an upgrade
  ansible.builtin.include_tasks:
    file: package.yml
    apply:
      check_mode: "{{ ansible_check_mode or lvsd_was_running }}"
  when:
    - (lvsd_package + lvsd_archive) | length > 0
    - lvsd_was_running or not ansible_check_mode

- name: Add the files with secrets that the check would miss
  ansible.builtin.import_tasks: secrets.yml
  vars:
    lvsd_replaces_secrets: false
  when: lvsd_was_running or not ansible_check_mode

# Paths in the file are relative to its directory. `plan` also refuses what needs a restart. Its exit status is 2 if there are changes.
- name: Let all directors check the configuration
  ansible.builtin.shell:
    cmd: |
      umask 077
      trap 'rm lvsd.toml.new' EXIT
      cat >lvsd.toml.new
      lvsd {{ 'plan' if lvsd_was_running and not lvsd_restart | bool else 'check' }} lvsd.toml.new
    chdir: /etc/lvsd
    stdin: "{{ lookup('ansible.builtin.file', lvsd_config, rstrip=false) }}"
    stdin_add_newline: false
  register: lvsd_check
  check_mode: false
  changed_when: false
  failed_when: false
  no_log: true # Ansible would write the file to the journal of the director
  any_errors_fatal: true
  when:
    - not ansible_check_mode or (lvsd_was_running and lvsd_new_secrets is not changed)

- name: Stop if a director refuses the configuration
  ansible.builtin.fail:
    msg: "{{ lvsd_check.stderr | default(lvsd_check.msg, true) }}"
  any_errors_fatal: true
  when: lvsd_check is not skipped and lvsd_check.rc | default(1) not in [0, 2]

- name: Change one director after the other
  ansible.builtin.include_tasks: director.yml
  loop: "{{ ansible_play_hosts }}"
  loop_control:
    loop_var: lvsd_director
  when:
    - lvsd_director == inventory_hostname
    - lvsd_was_running or not ansible_check_mode
