galaxy_info:
  role_name: lvsd
  author: The authors of lvsd
  description: Installs, configures and upgrades directors for Linux Virtual Server
  license: MIT OR Apache-2.0
  min_ansible_version: "2.14"
  platforms:
    - name: Debian
      versions: [bookworm, trixie]
    - name: Ubuntu
      versions: [all]
    - name: EL
      versions: ["9"]
    - name: opensuse
      versions: [all]
dependencies: []
