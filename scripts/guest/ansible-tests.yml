# Uses the role like separate runs do. scripts/ansible-tests checks what each play changes.
- name: Installation
  hosts: directors
  gather_facts: false
  pre_tasks:
    # Only the first director gets the package by SSH, since the guest decrypts slowly.
    - name: Copy the package within the guest
      ansible.builtin.command: cp /root/{{ lvsd_package | basename }} /var/cache/lvsd{{ (lvsd_package | splitext)[1] }}
      when: inventory_hostname != ansible_play_hosts[0]
  roles: [lvsd]

- name: Second run
  hosts: directors
  gather_facts: false
  roles: [lvsd]

- name: Wrong configuration
  hosts: directors:!litsha22
  gather_facts: false
  tasks:
    - name: Refuse it
      block:
        - name: Use the role
          ansible.builtin.include_role:
            name: lvsd
          vars:
            lvsd_config: wrong.toml
            lvsd_package: ""
        - name: Fail if it was not refused
          ansible.builtin.fail:
      rescue:
        - name: Read the active configuration
          ansible.builtin.shell: lvsd status --json; ls /etc/lvsd >&2
          register: state
          changed_when: false
          failed_when: false
        - name: Nothing has changed
          ansible.builtin.assert:
            that:
              - ansible_failed_task.name == "Stop if a director refuses the configuration"
              - "'wrong' in ansible_failed_result.msg"
              - (state.stdout | from_json).config.sha256 == lookup("file", lvsd_config, rstrip=false) | hash("sha256")
              - state.stderr_lines == ["authkeys", "lvsd.toml", "page", "password"]

- name: Other keys
  hosts: litsha21
  gather_facts: false
  tasks:
    - name: Refuse them
      block:
        - name: Use the role
          ansible.builtin.include_role:
            name: lvsd
          vars:
            lvsd_authkeys: new/authkeys
            lvsd_package: ""
        - name: Fail if they were not refused
          ansible.builtin.fail:
      rescue:
        - name: The role names the reason
          ansible.builtin.assert:
            that: "'no key in common' in ansible_failed_result.msg"

- name: New configuration
  hosts: directors
  gather_facts: false
  roles: [lvsd]
  vars:
    lvsd_config: new.toml
    lvsd_package: ""

- name: New secret
  hosts: directors
  gather_facts: false
  roles: [lvsd]
  vars:
    lvsd_config: new.toml
    lvsd_package: ""
    lvsd_secrets: [new/password]

- name: Upgrade
  hosts: directors
  gather_facts: false
  pre_tasks:
    - name: Start the load
      ansible.builtin.command: touch /root/load
      run_once: true
    - name: Copy the package within the guest
      ansible.builtin.command: cp /root/{{ lvsd_package | basename }} /var/cache/lvsd{{ (lvsd_package | splitext)[1] }}
  roles: [lvsd]
  post_tasks:
    - name: End the load
      ansible.builtin.command: rm /root/load
      run_once: true
  vars:
    lvsd_config: new.toml
    lvsd_secrets: [new/password]
    version: 1.1.0
