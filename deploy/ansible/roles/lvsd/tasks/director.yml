- name: Change a director while the others wait
  any_errors_fatal: true # no further director after a failure. This does not work with `always` instead of `rescue`
  block:
    - name: Change it
      block:
        - name: Put it into standby until its restart is over
          ansible.builtin.command: lvsd node standby
          changed_when: true
          when: lvsd_needs_standby

        - name: Install the other version
          ansible.builtin.include_tasks: package.yml
          when: lvsd_needs_upgrade

        - name: Copy the keys
          ansible.builtin.copy:
            src: "{{ lvsd_authkeys }}"
            dest: /etc/lvsd/authkeys
            owner: "{{ '_lvsd-witness' if lvsd_witness | bool else 'root' }}"
            mode: "0600"
          diff: false
          register: lvsd_new_keys
          when: lvsd_authkeys | length > 0

        - name: Copy the files with secrets
          ansible.builtin.import_tasks: secrets.yml
          vars:
            lvsd_replaces_secrets: true

        - name: Copy the configuration
          ansible.builtin.copy:
            src: "{{ lvsd_config }}"
            dest: /etc/lvsd/lvsd.toml
            owner: root
            group: "{{ '_lvsd-witness' if lvsd_witness | bool else 'root' }}"
            mode: "{{ '0640' if lvsd_witness | bool else '0600' }}"
          diff: false
          register: lvsd_new_config

        - name: Disable the unit of directors on a witness
          ansible.builtin.systemd:
            name: lvsd
            enabled: false
            state: stopped
          when: lvsd_witness | bool and not lvsd_was_running

        - name: Start lvsd
          ansible.builtin.systemd:
            name: "{{ lvsd_unit }}"
            enabled: true
            state: "{{ 'restarted' if lvsd_restart | bool else 'started' }}"
          when: lvsd_restart | bool or not lvsd_was_running

        - name: Reload the configuration and the keys
          ansible.builtin.command: lvsd reload
          register: lvsd_reload
          changed_when: true
          when:
            - lvsd_was_running and not lvsd_restart | bool
            - lvsd_new_keys is changed or lvsd_new_secrets is changed or lvsd_new_config is changed or not lvsd_config_is_active

        - name: Wait until there are no new problems
          ansible.builtin.command: lvsd status --json
          register: lvsd_now
          until: lvsd_now.stdout | length > 0 and lvsd_new_problems | length == 0
          retries: "{{ lvsd_timeout | int }}"
          delay: 1
          changed_when: false
          failed_when: false # known problems change the exit status, too
          no_log: true # the rescue prints what matters
          when:
            - lvsd_was_running and not ansible_check_mode
            - lvsd_needs_upgrade or lvsd_restart | bool or lvsd_reload is changed

      rescue:
        - name: End the standby after a failure
          ansible.builtin.command: lvsd node online
          changed_when: true
          when: lvsd_needs_standby

        - name: Stop after a failure
          ansible.builtin.fail:
            msg: "{{ ansible_failed_result.msg if lvsd_now is not defined or lvsd_now is not failed
              else lvsd_new_problems if lvsd_now.stdout else 'lvsd does not run; see `journalctl -u ' ~ lvsd_unit ~ '`' }}"

    - name: End the standby
      ansible.builtin.command: lvsd node online
      changed_when: true
      when: lvsd_needs_standby
