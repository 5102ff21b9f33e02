# Where lvsd comes from: a package on the controller (.deb or .rpm), or the URL of a package archive. With neither, the role only configures.
lvsd_package: ""
lvsd_archive: ""

# Whether to upgrade to the latest version in the archive. A package on the controller is always installed if the version differs.
lvsd_upgrade: false

# The configuration on the controller. All directors get the same one.
lvsd_config: lvsd.toml

# The keys of a cluster on the controller. `ansible-vault encrypt` protects them there.
lvsd_authkeys: ""

# Files with secrets on the controller, which the configuration names. Directors get them in /etc/lvsd.
lvsd_secrets: []
# The same for witnesses, which need only the password of the status page.
lvsd_witness_secrets: []

# Whether this host has `role = "witness"` in the configuration.
lvsd_witness: false

# Whether to restart lvsd instead of reloading the configuration, as changes of `name`, `port`, `deadtime` and `nodes` without ids need.
lvsd_restart: false

# How long a director may report new problems after a change, in seconds.
lvsd_timeout: 120

# apt, dnf, dnf5 or zypper.
lvsd_package_manager: "{{ ansible_facts.pkg_mgr }}"
