- name: Copy files with secrets
  ansible.builtin.copy:
    src: "{{ lvsd_secret }}"
    dest: /etc/lvsd/{{ lvsd_secret | basename }}
    owner: "{{ '_lvsd-witness' if lvsd_witness | bool else 'root' }}"
    group: root
    mode: "0600"
    force: "{{ lvsd_replaces_secrets }}"
  loop: "{{ lvsd_witness_secrets if lvsd_witness | bool else lvsd_secrets }}"
  loop_control:
    loop_var: lvsd_secret
  diff: false
  register: lvsd_new_secrets
