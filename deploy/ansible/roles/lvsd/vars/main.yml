lvsd_unit: "{{ 'lvsd-witness' if lvsd_witness | bool else 'lvsd' }}"
lvsd_package_copy: /var/cache/lvsd{{ (lvsd_package | splitext)[1] }}

# The status before all changes. Empty if lvsd did not run.
lvsd_before: "{{ lvsd_status.stdout | default('{}', true) | from_json }}"
lvsd_was_running: "{{ lvsd_before | length > 0 }}"
lvsd_cluster: "{{ lvsd_before.cluster | default({}, true) }}"

lvsd_needs_upgrade: "{{ lvsd_was_running and (lvsd_package + lvsd_archive) | length > 0 and (lvsd_deb is changed or lvsd_rpm is changed) }}"

# A run can be interrupted between copying a file and reloading it.
lvsd_config_is_active: "{{ lvsd_was_running and lvsd_before.config.sha256 ==
  lookup('ansible.builtin.file', lvsd_config, rstrip=false) | hash('sha256') }}"

# The state of this node in its cluster, if it has one.
lvsd_node_state: "{{ lvsd_cluster.nodes | default([]) |
  selectattr('name', 'eq', lvsd_before.node | default('')) | map(attribute='state') | first | default('') }}"

# A VIP with a required monitor that is not stateless stays during a restart. Standby could move it to a former primary, or leave it without an owner.
lvsd_keeps_vip: "{{ lvsd_before.vips | default([]) | selectattr('mine') | selectattr('monitors', 'defined') |
  map(attribute='monitors') | flatten | selectattr('required') | rejectattr('stateless', 'defined') | list | length > 0 }}"

# Whether VIPs have to leave a director before it restarts. If an operator has put it into standby, it stays so.
# A sole voter keeps its VIPs during a restart, and no other node could take them.
lvsd_needs_standby: "{{ (lvsd_needs_upgrade or lvsd_restart | bool) and not lvsd_witness | bool and
  lvsd_node_state not in ['', 'standby'] and not lvsd_keeps_vip | bool and lvsd_cluster.voters | default(0) != 1 }}"

# What keeps the next director waiting: problems that did not exist before, and whether this director can take over VIPs. The directors that
# still have the former configuration are reported as problems, too. A lost quorum has the same object as "no failover yet".
# Versions up to 0.3.0 do not report a status page that cannot be served.
lvsd_after: "{{ lvsd_now.stdout | from_json }}"
lvsd_nodes: "{{ lvsd_after.cluster.nodes | default([]) }}"
lvsd_lost_quorum: "{{ lvsd_cluster.quorate | default(false) and not lvsd_after.cluster.quorate | default(true) }}"
lvsd_known_problems: "{{ lvsd_before.problems | map(attribute='object') | reject('in', ['cluster'] if lvsd_lost_quorum else []) | list +
  (['status'] if lvsd_needs_upgrade else []) +
  lvsd_nodes | selectattr('config_match', 'false') | map(attribute='name') | map('regex_replace', '^', 'node ') | list }}"
lvsd_new_problems: "{{ lvsd_after.problems | rejectattr('object', 'in', lvsd_known_problems) | map(attribute='what') | list +
  lvsd_nodes | selectattr('name', 'eq', lvsd_after.node) | map(attribute='not_ready') | select | list }}"
