//! The directives of keepalived 2.4.

use crate::import::unread::Vocabulary;

pub(super) const REPLACES_VRRP: &str = "The nodes and their links take the place of VRRP";

pub(super) const VOCABULARY: Vocabulary = Vocabulary {
    converted: "global_defs, notification_email, notification_email_from, smtp_server, lvs_timeouts, script_user, default_interface, \
                virtual_server, virtual_server_group, protocol, ip_family, lb_algo, lvs_sched, lb_kind, lvs_method, ops, sh-port, \
                sh-fallback, mh-port, mh-fallback, flag-1, flag-2, flag-3, persistence_timeout, persistence_granularity, \
                persistence_engine, inhibit_on_failure, sorry_server, sorry_server_lvs_method, real_server, uthreshold, lthreshold, \
                TCP_CHECK, PING_CHECK, UDP_CHECK, SMTP_CHECK, HTTP_GET, SSL_GET, DNS_CHECK, MISC_CHECK, delay_loop, retry, nb_get_retry, \
                delay_before_retry, connect_timeout, connect_ip, connect_port, bindto, bind_if, virtualhost, http_protocol, enable_sni, \
                sni_name, url, path, status_code, digest, regex, regex_no_match, regex_options, helo_name, host, type, name, payload, \
                require_reply, misc_path, misc_timeout, misc_dynamic, user, vrrp_instance, vrrp_sync_group, group, interface, priority, \
                nopreempt, preempt_delay, virtual_ipaddress, virtual_ipaddress_excluded, virtual_routes, virtual_rules, notify, \
                notify_master, notify_backup, notify_fault, notify_stop, script, interval, timeout, rise, fall, weight, process, \
                delay, fork_delay, terminate_delay, advert_int, down_timer_adverts, vrrp_down_timer_adverts, vrrp_startup_delay, vrrp_delay_after_boot",
    idle: &[
        ("", "virtual_server_group"),
        ("global_defs", "script_user, default_interface, vrrp_down_timer_adverts"),
        ("virtual_server", "ops, ip_family, sorry_server_lvs_method"),
        (
            "virtual_server, real_server",
            "delay_loop, retry, delay_before_retry, connect_timeout, virtualhost",
        ),
        ("TCP_CHECK, SMTP_CHECK, MISC_CHECK", "nb_get_retry"),
        ("MISC_CHECK", "connect_timeout"),
        ("url", "regex_options"),
    ],
    unsupported: &[
        (
            "ha_suspend",
            "a director also runs the checks while it lacks the VIP: they must pass from its own addresses",
        ),
        (
            "track_script, track_process",
            "a single director always has its VIPs: add --node NAME=ADDRESS for each director",
        ),
        (
            "use_vmac, use_vmac_addr, vmac_xmit_base, use_ipvlan",
            "the VIP is on the interface itself, so its MAC address changes; lvsd announces that",
        ),
        ("no_accept", "the owner of a VIP accepts all packets for it; a firewall can drop them"),
        (
            "track_interface, dont_track_primary, interface_up_down_delays",
            "a VIP leaves at once if its own interface fails; for others, a cluster needs a `monitor` with type = \"link\"",
        ),
        (
            "track_file, vrrp_track_file",
            "files do not move VIPs; use `lvsd node standby`, or `lvsd vip move`",
        ),
        ("track_bfd, bfd_instance", "BFD does not move VIPs; use --ping ADDRESS"),
        (
            "notify_fifo, vrrp_notify_fifo, lvs_notify_fifo, notify_deleted",
            "use an [[alert]], or `lvsd events`",
        ),
        ("notify_up", "use an [[alert]] with `run` and on = [\"realserver_up\"]"),
        (
            "notify_down",
            "use an [[alert]] with `run` and on = [\"realserver_down\"]; to move the VIP when a local server fails, give the \
             [[vip]] a `monitor`",
        ),
        (
            "quorum, hysteresis",
            "realservers serve until none is left, and only then the fallback; `min_serving` keeps failed ones in service",
        ),
        (
            "quorum_up, quorum_down",
            "use an [[alert]], which runs a program when realservers fail and when they work again",
        ),
        ("FILE_CHECK, BFD_CHECK", "nothing checks this: use `lvsd realserver disable`, or another monitor"),
        (
            "bind_port, fwmark",
            "the kernel chooses the port and the route of a check; a monitor has `source` and `interface`",
        ),
        (
            "regex_min_offset, regex_max_offset",
            "lvsd searches the body from its start; `max_body` limits how far",
        ),
        ("min_reply_length, max_reply_length", "a reply of any length passes; `matches` can count its bytes"),
        (
            "SSL",
            "checks accept any certificate, and have none of their own; `ca` in a monitor verifies the server",
        ),
        (
            "static_ipaddress, static_routes, static_rules",
            "nothing adds them now: write them into the network configuration of the system",
        ),
        ("startup_script, shutdown_script", "run it from a unit of systemd"),
        (
            "net_namespace, net_namespace_ipvs",
            "lvsd and IPVS are in one network namespace; set `NetworkNamespacePath` in the unit of lvsd",
        ),
        (
            "enable_snmp_keepalived, enable_snmp_checker, enable_snmp_vrrp, enable_snmp_rfc, enable_snmp_rfcv2, enable_snmp_rfcv3, \
             enable_traps, snmp_socket, snmp_name, enable_dbus",
            "lvsd has neither SNMP nor D-Bus; [status] has metrics and JSON",
        ),
    ],
    harmless: &[
        (
            "garp_master_repeat, garp_master_refresh, garp_master_refresh_repeat, garp_group, vrrp_garp_master_repeat, \
             vrrp_garp_master_refresh, vrrp_garp_master_refresh_repeat, vrrp_garp_interval, vrrp_gna_interval, vrrp_min_garp",
            "lvsd announces a VIP five times in the first 10 s, and then every 30 s",
        ),
        ("alpha", "after a start, only realservers that were down wait for a check that passes"),
        ("omega", "a stop of lvsd does not affect realservers, and runs no programs for them"),
        (
            "sorry_server_inhibit",
            "the fallback is removed when a realserver is up, which ends its connections",
        ),
        (
            "no_email_faults",
            "mail is sent for all services and VIPs; `on` and `services` of the [[alert]] limit it",
        ),
        ("smtp_helo_name", "lvsd has its own greeting for mail"),
        (
            "lvs_flush, lvs_flush_on_stop, lvs_flush_onstop",
            "lvsd keeps the table when it starts and stops; `lvsd release` removes its services",
        ),
        (
            "vrrp_strict, strict_mode",
            "the owner of a VIP accepts all packets for it; a firewall can drop them",
        ),
    ],
    needless: &[
        ("authentication, auth_hmac", "lvsd signs heartbeats with the keys in the file `authkeys`"),
        ("vrrp_script, vrrp_track_process", "No VIP uses these definitions"),
        (
            "router_id, lvs_id, state, virtual_router_id, unicast_peer, unicast_src_ip, mcast_src_ip, vrrp_mcast_group4, \
             vrrp_mcast_group6, version, vrrp_version, vrrp_skip_check_adv_addr, vrrp_check_unicast_src, check_unicast_src, native_ipv6, \
             garp_lower_prio_delay, garp_lower_prio_repeat, vrrp_garp_lower_prio_delay, vrrp_garp_lower_prio_repeat",
            REPLACES_VRRP,
        ),
        (
            "lvs_sync_daemon, lvs_sync_daemon_interface, preempt, accept, promote_secondaries, \
             enable_script_security, warmup, hashed, quorum 1, hysteresis 0, weight 0, \
             dynamic_interfaces, global_tracking, sync_group_tracking_weight, init_fail, no_checker_emails, \
             smtp_connect_timeout, nftables_ipvs, garp_master_delay, vrrp_garp_master_delay, vrrp_garp_interval 0, vrrp_gna_interval 0, \
             strict_mode off, strict_mode no, strict_mode false",
            "lvsd does this by itself",
        ),
        ("smtp_alert, smtp_alert_vrrp, smtp_alert_checker", "lvsd sends the mail that keepalived sent"),
        (
            "nftables, nftables_priority, nftables_counters, nftables_ifindex, vrrp_iptables, vrrp_ipsets",
            "lvsd drops no packets for its VIPs",
        ),
        ("nat_mask", "keepalived does not know this keyword either"),
        (
            "debug, max_auto_priority, vrrp_priority, checker_priority, vrrp_no_swap, checker_no_swap, vrrp_rt_priority, process_names, \
             linkbeat_use_polling, regex_stack, log_all_failures, checker_log_all_failures",
            "They concern only the processes of keepalived",
        ),
    ],
};
