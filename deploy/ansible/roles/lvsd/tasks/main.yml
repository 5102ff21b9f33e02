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

# A witness keeps rotated keys in its state directory, so its file says nothing. A director without quorum may need other keys.
- name: Look for a key that the director and the controller have in common
  ansible.builtin.command:
    argv:
      - awk
      - |
        { sub(/\r$/, "") }
        $1 ~ /^[0-9]+$/ { $1 += 0; if (is_present) common += ($0 in keys); else keys[$0] }
        END { exit !common }
      - "-"
      - is_present=1
      - /etc/lvsd/authkeys
    stdin: "{{ lookup('ansible.builtin.file', lvsd_authkeys) }}"
  register: lvsd_common_key
  check_mode: false
  changed_when: false
  failed_when: false # 2 if the director lacks the file
  no_log: true
  any_errors_fatal: true
  when: lvsd_authkeys | length > 0 and lvsd_cluster.quorate | default(false) and not lvsd_witness | bool

- name: Stop if the keys would cut a director off
  ansible.builtin.fail:
    msg: >-
      {{ lvsd_authkeys }} has no key in common with /etc/lvsd/authkeys of this director. After `lvsd cluster init` or `rotate-key`, copy
      that file to the controller. To change the key with this role, add the new key, then sign with it, then delete the old one, in three runs.
  any_errors_fatal: true
  when: lvsd_common_key.rc | default(0) == 1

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
# `check` accepts any nodes, but a director that starts with other members than its cluster's can become a second owner of the VIPs.
# `members` prints the nodes with ids, from the text of the file if lvsd cannot load it. A witness keeps the members in its state directory.
- name: Let all directors check the configuration # noqa: risky-shell-pipe
  ansible.builtin.shell:
    cmd: |
      umask 077
      trap 'rm lvsd.toml.new' EXIT
      cat >lvsd.toml.new
      lvsd {{ lvsd_check_command }} lvsd.toml.new || exit
      {% if lvsd_check_command == 'check' and not lvsd_witness | bool %}
      members() {
        { lvsd check --print "$1" | grep . || sed 's/#.*//' "$1"; } 2>/dev/null |
          grep -o '{ name = [^}]*, links = [^}]*, id = [^}]*}' | sed 's/, role = "director"//' | sort
      }
      present=$(members lvsd.toml)
      if [ -n "$present" ] && [ "$present" != "$(members lvsd.toml.new)" ]; then
        echo 'The nodes differ from those in /etc/lvsd/lvsd.toml, which only `lvsd cluster` may change.' \
          'Copy that file from a running director to the controller, and update the inventory.' \
          'If this director was off during a change of the nodes, start it first.' >&2
        exit 1
      fi
      {% endif %}
    chdir: /etc/lvsd
    stdin: "{{ lookup('ansible.builtin.file', lvsd_config, rstrip=false) }}"
    stdin_add_newline: false
  vars:
    lvsd_check_command: "{{ 'plan' if lvsd_was_running and not lvsd_restart | bool else 'check' }}"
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
