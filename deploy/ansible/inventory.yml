# The names are those of the nodes in lvsd.toml, which are also the host names.
directors:
  hosts:
    lb1:
    lb2:
    witness:
      lvsd_witness: true
  vars:
    lvsd_package: lvsd_0.5.0-1_amd64.deb
    lvsd_config: lvsd.toml
    lvsd_authkeys: authkeys
