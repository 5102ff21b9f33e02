- name: Install the Debian package
  ansible.builtin.apt:
    deb: "{{ lvsd_package_copy if lvsd_package else omit }}"
    name: "{{ omit if lvsd_package else 'lvsd' }}"
    state: "{{ 'latest' if lvsd_upgrade | bool else 'present' }}"
    update_cache: "{{ lvsd_archive | length > 0 and (lvsd_upgrade | bool or not lvsd_was_running) }}"
    allow_downgrade: true
  register: lvsd_deb
  when: lvsd_package_manager == 'apt'

- name: Install the RPM package
  ansible.builtin.package:
    name: "{{ lvsd_package_copy if lvsd_package else 'lvsd' }}"
    state: "{{ 'latest' if lvsd_upgrade | bool else 'present' }}"
    disable_gpg_check: "{{ lvsd_package | length > 0 }}" # the controller has checked it
    allow_downgrade: "{{ true if lvsd_package_manager in ['dnf', 'dnf5'] else omit }}"
    use: "{{ lvsd_package_manager }}"
  register: lvsd_rpm
  when: lvsd_package_manager != 'apt'
