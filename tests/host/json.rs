//! `--json` of the commands that need no daemon.

use serde_json::{Value, json};

#[test]
fn json_has_the_result_and_the_exit_status_of_the_text() {
    // (command, JSON pointer, value)
    let table = [
        ("check -c configs/minimal.toml", "/valid", json!(true)),
        ("check clippy.toml", "/diagnostics/1/line", json!(1)),
        ("check absent.toml", "/diagnostics/0/severity", json!("error")),
        ("cib verify crates/cluster/src/cib/sample.toml", "/valid", json!(true)),
        ("cib verify clippy.toml", "/valid", json!(false)),
        (
            "cib diff crates/cluster/src/cib/sample.toml crates/cluster/src/cib/sample.toml",
            "/changes",
            json!([]),
        ),
    ];
    let run =
        |line: &str| crate::lvsd_command().args(line.split(' ')).current_dir(crate::root()).output().unwrap();
    for (command, pointer, expected) in table {
        let output = run(&format!("{command} --json"));
        let result: Value = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!(result.pointer(pointer), Some(&expected), "{command}: {result}");
        assert_eq!(output.status, run(command).status, "{command}");
    }
}
