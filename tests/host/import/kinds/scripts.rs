//! Scripts that call ipvsadm.

use super::import;

const ADD: &str = "ipvsadm -A -t 192.0.2.1:80 -s rr; ipvsadm -a -t 192.0.2.1:80 -r 10.0.0.1 -m -w 3";

#[test]
fn usual_forms_of_the_shell_are_read() {
    let plain = import("ipvsadm", ADD);
    let (_, service) = plain.file.split_once("[[service]]").unwrap();
    let scripts = [
        format!("{ADD}\nexit 0\nipvsadm -C"),
        ADD.replace(" -m", " >/dev/null -m"),
        format!("P=80\nf() {{ local P=81; return; P=82; }}\nf\n{}", ADD.replace(":80", ":$P")),
        format!("ipvsadm -R <<EOF\n{}\nEOF", ADD.replace("ipvsadm ", "").replace("; ", "\n")),
        "VIP=192.0.2.1   # web\nM='-m -w 3'\nipvsadm -A -t \"$VIP:80\" -s rr\nipvsadm -a -t ${VIP}:80 \\\n  -r '10.0.0.1' $M".to_owned(),
        format!("sudo {} || exit 1", ADD.replace(';', " >/dev/null 2>&1 &&")),
        format!("case \"$1\" in\nstop) ipvsadm -C ;;\nstart|restart)\n  ipvsadm -C\n  {ADD}\n  ;;\n*)\n  echo \"Usage: $0\"; exit 1\nesac"),
        format!("up()\n{{\n{ADD}\n}}\nfunction down {{ ipvsadm -C; }}\ncase $1 in start) up ;; stop) down ;; esac"),
        format!("if [ ! -x /sbin/x ]; then\n  echo missing\n  exit 1\nfi\n{ADD}"),
    ];
    for script in scripts {
        import("ipvsadm", script).has(&[service]).notes(&[]);
    }
}

#[test]
fn what_only_a_shell_knows_is_noted() {
    let table = [
        ("[ -f x ] || exit 0", "f:2: ...conditions and loops"),
        ("ipvsadm -L -t 192.0.2.1:81 && exit", "f:2: ...conditions and loops"),
        ("[ -f x ]; ipvsadm -R <<EOF\n-C\nEOF", "f:2: ...its input is not imported"),
        ("for i in 1; do echo $i; done >rules", "f:2: >rules: ...not a command of ipvsadm"),
        ("I=ipvsadm; echo \"$($I -C )\"", "f:2: ...only a shell can run this"),
        (
            "W=1; for W in 2; do :; done; ipvsadm -e -t 192.0.2.1:80 -r 10.0.0.1 -w $W",
            "f:2: ...the value of $W is unknown",
        ),
        ("case $1 in up) ipvsadm -C ;; esac", "f:2: ...`start`, which has no branch"),
        ("I=ipvsadm; if $I -C; then echo ok; fi", "f:2: if $I -C: ...conditions and loops"),
        ("case $1 in [Ss]tart) ipvsadm -C ;; esac", "f:2: ...conditions and loops"),
        ("OUT=$(ipvsadm -D -t 192.0.2.1:80)", "f:2: ...only a shell can run this"),
        ("modprobe ip_vs_ftp ports=2121", "f:2: ...not a command of ipvsadm"),
        ("cat >rules <<EOF\n-C\nEOF", "f:2: ...not a command of ipvsadm"),
        (
            "for i in 2 3; do ipvsadm -a -t 192.0.2.1:80 -r 10.0.0.$i; done",
            "f:2: for i in 2 3: ...loops are not supported; run the script, and import...-Sn",
        ),
        ("[ -f x ] && ipvsadm -d -t 192.0.2.1:80 -r 10.0.0.1:80", "f:2: ...conditions and loops"),
        ("IP=$(cat ip); ipvsadm -A -t $IP:80", "f:2: ...the value of $IP is unknown"),
        ("ipvsadm -R < rules", "f:2: ...its input is not imported"),
        ("ifconfig eth0:0 192.0.2.1 up", "f:2: ...[[vip]]"),
        ("echo 1 > /proc/sys/net/ipv4/vs/expire_quiescent_template", "f:2: ...not a command of ipvsadm"),
        ("f() { f; }; f", "f:2: ...calls itself"),
    ];
    for (line, note) in table {
        import("ipvsadm", format!("{ADD}\n{line}\n")).has(&["10.0.0.1"]).notes(&[note]);
    }
    import("ipvsadm", format!("{ADD}\nipvsadm -C\n")).fails(&[
        "f:2: ipvsadm -C: this removes the services",
        "neither a service",
        "help: ...ipvsadm -Sn",
    ]);
    import("ipvsadm", "IP Virtual Server version 1.2.1 (size=4096)\n")
        .fails(&["`ipvsadm -L`", "help: ...ipvsadm -Sn"]);
}
