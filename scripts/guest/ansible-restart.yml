# Runs after ansible-tests.yml, with `-e lvsd_restart=true`.
- name: Restart
  hosts: directors
  gather_facts: false
  vars:
    lvsd_package: ""
    is_witness: "{{ inventory_hostname == 'litsha22' }}"
    show_process: systemctl show --value --property MainPID {{ 'lvsd-witness' if is_witness else 'lvsd' }}
  pre_tasks:
    - name: Note the process, and open the file as an earlier version of the role did
      ansible.builtin.shell: "{{ show_process }}; chmod 644 /etc/lvsd/lvsd.toml"
      register: before
  roles: [lvsd]
  post_tasks:
    - name: Read the process, the files and the journal
      ansible.builtin.shell:
        cmd: "{{ show_process }}; stat -c '%n %U %a' *; journalctl --all | grep 'MARK[E]R'; lvsd status --json >&2"
        chdir: /etc/lvsd
      register: after
      failed_when: false
    - name: Each node has restarted, and keeps its secrets
      ansible.builtin.assert:
        that:
          - after.stdout_lines[0] not in ["0", before.stdout]
          - after.stdout_lines[1:] == (of_witness if is_witness else of_director)
          - (after.stderr | from_json).config.sha256 == lookup("file", lvsd_config, rstrip=false) | hash("sha256")
      vars:
        of_witness: [authkeys _lvsd-witness 600, lvsd.toml root 640, page _lvsd-witness 600]
        of_director: [authkeys root 600, lvsd.toml root 600, page root 600, password root 600]
    - name: End the guest
      ansible.builtin.command: touch /root/end
      run_once: true
