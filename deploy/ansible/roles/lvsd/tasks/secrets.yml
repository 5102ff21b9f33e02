- name: Copy files with secrets
  ansible.builtin.copy:
    src: "{{ lvsd_secret }}"
    dest: /etc/lvsd/{{ lvsd_secret | basename }}
    owner: root
    group: root
    mode: "0600"
    force: "{{ lvsd_replaces_secrets }}"
  loop: "{{ lvsd_secrets }}"
  loop_control:
    loop_var: lvsd_secret
  diff: false
  register: lvsd_new_secrets
  when: not lvsd_witness | bool
