use std::path::PathBuf;
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::signal::kill;
use nix::unistd::{Pid, geteuid};
use tokio::time::sleep;

use super::{MAX_OUTPUT, Program, Run, run};
use crate::User;

/// The timeout of a program that ends before it.
pub(super) const LONG: Duration = Duration::from_secs(60);

async fn shell(script: &str, input: &[u8], within: Duration) -> Run {
    shell_as(None, script, input, within).await
}

async fn shell_as(user: Option<&User>, script: &str, input: &[u8], within: Duration) -> Run {
    let arguments = ["-c".to_owned(), script.to_owned()];
    let environment = [("NAME".to_owned(), "value".to_owned())];
    let program = Program {
        path: "/bin/sh".as_ref(),
        arguments: &arguments,
        environment: &environment,
        input,
        user,
        sandbox: true,
    };
    run(program, within).await
}

/// Waits until a process has ended. It may still be a zombie.
pub(super) async fn is_gone(process: i32) -> bool {
    for _ in 0..600 {
        let stat = std::fs::read_to_string(format!("/proc/{process}/stat")).unwrap_or_default();
        let zombie = stat.rsplit_once(')').is_some_and(|(_, rest)| rest.starts_with(" Z"));
        if zombie || kill(Pid::from_raw(process), None) == Err(Errno::ESRCH) {
            return true;
        }
        sleep(Duration::from_millis(100)).await;
    }
    false
}

#[tokio::test]
async fn the_output_is_merged_and_the_exit_status_returned() {
    // (script, standard input, end, output)
    let table = [
        ("echo out; echo err >&2; echo out", "", "exit status 0", "out\nerr\nout\n"),
        ("exit 7", "", "exit status 7", ""),
        ("echo before; kill -TERM $$", "", "killed by signal 15", "before\n"),
        ("cat", "given", "exit status 0", "given"),
        ("cat", "", "exit status 0", ""),
        ("readlink /proc/self/fd/0", "", "exit status 0", "/dev/null\n"),
        (
            "tr '\\0' '\\n' < /proc/$$/environ | sort",
            "",
            "exit status 0",
            &format!("NAME=value\nPATH={}\n", super::SEARCH_PATH),
        ),
        // Standard input, output and error, and the directory that `ls` reads.
        ("ls /proc/self/fd", "", "exit status 0", "0\n1\n2\n3\n"),
        ("ps -o pgid= -p $$ | tr -d ' ' | grep -qx $$ && echo own group", "", "exit status 0", "own group\n"),
    ];
    for (script, input, end, output) in table {
        let run = shell(script, input.as_bytes(), LONG).await;
        assert_eq!(
            (run.end.to_string().as_str(), str::from_utf8(&run.output)),
            (end, Ok(output)),
            "{script}"
        );
    }
}

#[tokio::test]
async fn unread_input_is_no_failure() {
    let run = shell("exec 0<&-; echo done", &vec![b'x'; 1 << 20], LONG).await;
    assert!(run.end.is_success(), "{}", run.end);
    assert_eq!(run.output, b"done\n");
}

#[tokio::test]
async fn only_the_beginning_of_a_long_output_is_kept() {
    let run = shell("head -c 3000000 /dev/zero; echo end", b"", LONG).await;
    assert!(run.end.is_success(), "{}", run.end);
    assert_eq!(run.output, vec![0; MAX_OUTPUT]);
}

const OOM_SCORE: &str = "/proc/self/oom_score_adj";

#[tokio::test]
async fn an_error_says_why_a_program_cannot_be_started() {
    let programs = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("src/child/programs");
    for score in ["0", "-900"] {
        // Only privileged users can set the second one.
        drop(std::fs::write(OOM_SCORE, score));
        for (name, reason) in
            [("absent", "No such file or directory"), ("not-executable", "Permission denied")]
        {
            let path = programs.join(name);
            let program = Program {
                path: &path,
                arguments: &[],
                environment: &[],
                input: &[],
                user: None,
                sandbox: true,
            };
            let run = run(program, LONG).await;
            let end = format!("could not be started: failed to execute {}: {reason}", path.display());
            assert_eq!((run.end.to_string(), run.output), (end, vec![]), "{score}");
        }
    }
}

#[tokio::test]
async fn programs_are_not_protected_from_the_oom_killer() {
    for score in ["0", "-900", "100"] {
        // Unprivileged users cannot set the second one.
        drop(std::fs::write(OOM_SCORE, score));
        let own: i32 = std::fs::read_to_string(OOM_SCORE).unwrap().trim().parse().unwrap();
        let run = shell(&format!("cat {OOM_SCORE}"), b"", LONG).await;
        assert_eq!(String::from_utf8(run.output).unwrap(), format!("{}\n", own.max(0)));
    }
}

#[tokio::test]
async fn variables_of_the_dynamic_loader_affect_only_the_program() {
    let arguments = ["-c".to_owned(), "echo $LD_PRELOAD $NAME".to_owned()];
    let environment = [("LD_PRELOAD", "/absent"), ("NAME", "value")];
    let environment = environment.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let program = Program {
        path: "/bin/sh".as_ref(),
        arguments: &arguments,
        environment: &environment,
        input: &[],
        user: None,
        sandbox: true,
    };
    for score in ["0", "-900"] {
        // Only privileged users can set the second one.
        drop(std::fs::write(OOM_SCORE, score));
        let run = run(program, LONG).await;
        let output = String::from_utf8(run.output).unwrap();
        // Each program that gets the variable reports that the library is absent.
        let reports = output.lines().filter(|line| line.contains("cannot be preloaded")).count();
        assert_eq!((reports, output.lines().last()), (1, Some("/absent value")), "{score}: {output}");
    }

    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("a=b");
    std::os::unix::fs::symlink("/bin/sh", &path).unwrap();
    let run = run(Program { path: &path, ..program }, LONG).await;
    assert!(String::from_utf8(run.output).unwrap().ends_with("\n/absent value\n"));
}

#[test]
fn setpriv_gets_the_names_of_groups_that_have_one() {
    let named = |gid, name: &str| crate::Group { gid, name: Some(name.to_owned()) };
    let mut user =
        User { name: "_lvsd".to_owned(), uid: 995, group: named(995, "mon"), other_groups: Vec::new() };
    assert_eq!(super::identity(&user), ["--reuid=_lvsd", "--regid=mon", "--clear-groups"]);
    user.other_groups = vec![named(4, "adm"), 4711.into()];
    assert_eq!(super::identity(&user)[2], "--groups=adm,4711");
}

#[tokio::test]
async fn only_root_runs_programs_as_other_users() {
    const SCRIPT: &str =
        "id -u; id -g; id -G; pwd; grep -E '^(Cap(Inh|Prm|Eff|Amb)|NoNewPrivs)' /proc/self/status";
    let nobody = User {
        name: "nobody".to_owned(),
        uid: 65534,
        group: 65534.into(),
        other_groups: vec![4.into(), 50.into()],
    };
    let identity = shell_as(Some(&nobody), SCRIPT, b"", LONG).await;
    if !geteuid().is_root() {
        assert_eq!(
            identity.end.to_string(),
            "could not be started: running programs as nobody needs CAP_SETUID and CAP_SETGID"
        );
        return;
    }
    let capabilities = ["Inh", "Prm", "Eff", "Amb"].map(|set| format!("Cap{set}:\t{:016x}\n", 0)).concat();
    let expected = format!("65534\n65534\n65534 4 50\n/\n{capabilities}NoNewPrivs:\t1\n");
    assert_eq!(String::from_utf8(identity.output).unwrap(), expected);
}

#[tokio::test]
async fn all_processes_of_a_hung_program_are_killed() {
    let script = "trap '' TERM; (trap '' TERM; exec sleep 600) & echo $! $$; wait; sleep 600";
    let run = shell(script, b"", Duration::from_secs(2)).await;
    assert_eq!(run.end.to_string(), "did not end within 2s");
    let output = String::from_utf8(run.output).unwrap();
    let processes: Vec<i32> = output.split_whitespace().map(|it| it.parse().unwrap()).collect();
    assert_eq!(processes.len(), 2, "{output}");
    for process in processes {
        assert!(is_gone(process).await, "{process}");
    }
}

#[tokio::test]
async fn a_program_may_clean_up_after_sigterm() {
    let run = shell("trap 'echo tidy; exit 0' TERM; sleep 600 & wait", b"", Duration::from_secs(2)).await;
    assert_eq!(run.end.to_string(), "did not end within 2s");
    assert_eq!(run.output, b"tidy\n");
}

#[tokio::test]
async fn leftover_processes_are_killed_and_the_exit_status_is_kept() {
    let run = shell("sleep 600 & echo $!; exit 3", b"", Duration::from_secs(2)).await;
    assert_eq!(run.end.to_string(), "exit status 3");
    let process = String::from_utf8(run.output).unwrap().trim().parse().unwrap();
    assert!(is_gone(process).await);
}

#[tokio::test]
async fn dropping_the_future_kills_the_group() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("processes");
    let script =
        format!("trap '' TERM; sleep 600 & echo $! $$ > {0}.new; mv {0}.new {0}; wait", path.display());
    let processes = async {
        loop {
            if let Ok(processes) = std::fs::read_to_string(&path) {
                break processes;
            }
            sleep(Duration::from_millis(10)).await;
        }
    };
    let processes = tokio::select! {
        run = shell(&script, b"", LONG) => panic!("{run:?}"),
        processes = processes => processes,
    };
    for process in processes.split_whitespace() {
        assert!(is_gone(process.parse().unwrap()).await, "{process}");
    }
}

#[test]
fn an_incomplete_lookup_takes_no_group_away() {
    let user = |groups: &[u32]| User {
        name: "checks".to_owned(),
        uid: 1,
        group: 1.into(),
        other_groups: groups.iter().map(|&gid| gid.into()).collect(),
    };
    assert_eq!(super::with_groups_of(&user(&[2, 3]), user(&[2, 4])), user(&[2, 4, 3]));
}
