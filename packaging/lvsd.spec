# packaging/rpm.sh defines the macros, and provides the files.
Name:       lvsd
Version:    %{version_of_lvsd}
Release:    1
Summary:    Director for Linux Virtual Server with health checks and failover
License:    MIT OR Apache-2.0
Requires:   nftables, systemd, util-linux
Recommends: iputils

%description
lvsd manages load balancers that use Linux Virtual Server (IPVS). It
configures IPVS, virtual IP addresses and NAT from one file, checks
realservers, and moves addresses between directors when one fails. It replaces
ipvsadm scripts, mon, ldirectord, keepalived and Heartbeat.

%package ipvsadm
Summary:    lvsd under the name of ipvsadm
Requires:   lvsd = %{version}
Provides:   ipvsadm
Conflicts:  ipvsadm

%description ipvsadm
This package installs lvsd under the name of ipvsadm, with the same options
and the same output.

%install
cp -a %{_topdir}/lvsd/. %{_topdir}/lvsd-ipvsadm/. %{buildroot}

%files -f %{_topdir}/lvsd.files

%files ipvsadm -f %{_topdir}/lvsd-ipvsadm.files

# SELinux needs no policy: the files get their labels from their folders, and systemd starts the program as an unconfined service.
%post
%(sed -n '/^# SHA-256/,/^}/p' %{debian_scripts}/postinst | sed 's/%/%%/g')
remove_former_unit lvsd.service
remove_former_unit lvsd-witness.service
remove_former_unit lvsd-executor.service
remove_former_unit lvsd-executor.socket
# The package has taken over the files of a tarball.
rm -rf /usr/lib/lvsd-installer
systemd-sysusers lvsd.conf
systemd-tmpfiles --create lvsd.conf
if [ -d /run/systemd/system ]; then systemctl daemon-reload; fi
if [ "$1" = 1 ]; then
    # Each distribution decides which services start by themselves. A former installation stays enabled.
    systemctl --quiet is-enabled lvsd.service 2>/dev/null || systemctl --no-reload preset lvsd.service || :
fi
if [ -d /run/systemd/system ]; then systemctl try-restart lvsd.service lvsd-witness.service || :; fi

%preun
if [ "$1" = 0 ]; then
    # Without the program, nothing could remove the services and addresses any more.
    lvsd release || :
    systemctl --no-reload disable --now lvsd.service lvsd-witness.service || :
    systemctl stop lvsd-executor.socket lvsd-executor.service || :
elif lvsd --version | grep -q '^lvsd 0\.[123]\.'; then
    # Earlier releases cannot replace a filter that is attached by tcx. Without the pins, the filter ends, or its daemon changes to tc.
    rm -f /sys/fs/bpf/lvsd/*/tcx-*
fi
if [ "$1" != 0 ] && lvsd --version | grep -Eq '^lvsd 0\.([123]\.|4\.0)'; then
    # Earlier releases do not update this map, so the next upgrade would continue outdated restrictions.
    rm -f /sys/fs/bpf/lvsd/*/forwarders
fi

%postun
if [ "$1" = 0 ]; then
    rm -f /etc/systemd/system/lvsd.service.d/allow-apply.conf
    rmdir /etc/systemd/system/lvsd.service.d 2>/dev/null || :
fi
if [ -d /run/systemd/system ]; then systemctl daemon-reload || :; fi
