use std::fs;

use tempfile::TempDir;
use tokio::net::UnixListener;
use tokio::task::JoinSet;

use super::*;
use crate::child::tests::{LONG, is_gone};

/// An executor that refuses `/bin/false`.
struct Executor {
    directory: TempDir,
    tasks: JoinSet<()>,
}

impl Executor {
    fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let listener = UnixListener::bind(directory.path().join("socket")).unwrap();
        let admit: Admission =
            |path, _| if path.ends_with("false") { Err("refused".to_owned()) } else { Ok(()) };
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            loop {
                let _ = serve(listener.accept().await.unwrap().0, admit).await;
            }
        });
        Self { directory, tasks }
    }

    /// Runs a shell script in the executor's directory.
    async fn run(&self, path: &str, script: &str, timeout: Duration) -> Run {
        let arguments = ["-c".to_owned(), format!("cd \"$DIRECTORY\"; {script}")];
        let environment = [("DIRECTORY".to_owned(), self.directory.path().display().to_string())];
        let path = Path::new(path);
        let program = Program {
            path,
            arguments: &arguments,
            environment: &environment,
            input: &[],
            user: None,
            sandbox: false,
        };
        call(&self.directory.path().join("socket"), program, timeout).await
    }

    /// Waits until a script has written a number to a file.
    async fn number_in(&self, file: &str) -> i32 {
        let read = || fs::read_to_string(self.directory.path().join(file)).ok()?.trim().parse().ok();
        for _ in 0..6000 {
            if let Some(number) = read() {
                return number;
            }
            time::sleep(Duration::from_millis(10)).await;
        }
        panic!("{file} has no number");
    }
}

#[tokio::test]
async fn each_end_of_a_program_reaches_the_caller() {
    let mut executor = Executor::start();
    let table = [
        ("/bin/sh", "echo out; echo err >&2; exit 7", LONG, "exit status 7", "out\nerr\n"),
        ("/bin/sh", "kill -TERM $$", LONG, "killed by signal 15", ""),
        ("/bin/sh", "sleep 600", Duration::from_millis(100), "did not end within 100ms", ""),
        ("/bin/false", "", LONG, "could not be started: refused", ""),
    ];
    for (path, script, timeout, end, output) in table {
        let run = executor.run(path, script, timeout).await;
        assert_eq!(
            (run.end.to_string().as_str(), str::from_utf8(&run.output)),
            (end, Ok(output)),
            "{script}"
        );
    }

    executor.tasks.shutdown().await;
    let end = executor.run("/bin/sh", "", LONG).await.end.to_string();
    assert!(end.contains("systemctl status 'lvsd-executor.*'"), "{end}");
}

#[tokio::test]
async fn a_server_outlives_its_program_and_can_still_write() {
    let executor = Executor::start();
    // The server writes more than a pipe holds.
    let server =
        "timeout 60 sh -c 'until [ -e go ]; do sleep 0.01; done'; head -c 1000000 /dev/zero; echo $? >status";
    let run = executor.run("/bin/sh", &format!("({server}) & echo started"), LONG).await;
    assert!(run.end.is_success(), "{}", run.end);
    assert_eq!(run.output, b"started\n");

    fs::write(executor.directory.path().join("go"), "").unwrap();
    assert_eq!(executor.number_in("status").await, 0);
}

#[tokio::test]
async fn a_program_and_its_children_end_with_the_caller() {
    let executor = Executor::start();
    let child = tokio::select! {
        run = executor.run("/bin/sh", "sleep 600 & echo $! >child; wait", LONG) => panic!("{}", run.end),
        child = executor.number_in("child") => child,
    };
    assert!(is_gone(child).await);
}

#[tokio::test(start_paused = true)]
async fn an_executor_that_does_not_start_is_no_timeout_of_the_program() {
    let directory = tempfile::tempdir().unwrap();
    let _socket_of_systemd = UnixListener::bind(directory.path().join("socket")).unwrap();
    let executor = Executor { directory, tasks: JoinSet::new() };
    let end = executor.run("/bin/sh", "", LONG).await.end.to_string();
    assert!(end.contains("the executor does not answer (timed out)"), "{end}");
}
