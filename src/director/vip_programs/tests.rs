use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use super::*;
use crate::config::{Config, VipHook};
use crate::support::events::{Events, Kind};

/// Both programs write a line. The one for the release fails.
fn vips(results: &Path) -> Vec<Vip> {
    let keys = results.with_file_name("authkeys");
    let script = |status: u8| {
        format!(
            "[\"-c\", 'echo \"$LVSD_OCCASION $LVSD_VIP $LVSD_ADDRESSES\" >>\"$0\"; exit {status}', '{}']",
            results.display()
        )
    };
    let text = format!(
        "[cluster]\nname = 'c'\nkeys = '{}'\nnodes = [{{ name = 'a', links = ['192.0.2.1'] }}, {{ name = 'b', links = ['192.0.2.2'] }}]\n\
         [[vip]]\nname = 'web'\naddresses = ['192.0.2.80/24', '192.0.2.81/24']\ninterface = 'eth0'\n\
         on_acquire = {{ run = '/bin/sh', args = {} }}\non_release = {{ run = '/bin/sh', args = {} }}",
        keys.display(),
        script(0),
        script(3),
    );
    Config::parse(Path::new("lvsd.toml"), text.as_bytes()).unwrap().vips
}

/// What the programs of a VIP get.
pub(crate) fn facts() -> impl Iterator<Item = String> {
    let vips = vips(Path::new("/results"));
    let variables = [Occasion::Acquired, Occasion::Released, Occasion::Fault, Occasion::Stop]
        .map(|occasion| occasion.environment(&vips[0]));
    variables.into_iter().flatten().map(|(name, value)| format!("vip program \"{name}={value}\""))
}

#[tokio::test]
async fn programs_follow_the_owner_of_a_vip() {
    let directory = tempfile::tempdir().unwrap();
    // The programs run as another user.
    fs::set_permissions(directory.path(), Permissions::from_mode(0o777)).unwrap();
    let results = directory.path().join("results");
    let lines =
        || fs::read_to_string(&results).unwrap_or_default().lines().map(str::to_owned).collect::<Vec<_>>();
    let vips = vips(&results);
    let web = [VipId::of("web")];
    let owning = Situation { owned: &web, ..Situation::default() };
    let events = Events::default();
    let mut programs = VipPrograms::new(Faults::new(events.clone()));

    programs.update(&vips, owning);
    // The VIP is lost while the first program runs.
    programs.update(&vips, Situation::default());
    programs.next_end().await;
    assert_eq!(lines(), ["vip_acquired web 192.0.2.80/24 192.0.2.81/24"]);
    assert_eq!(programs.faults.all(), []);
    programs.update(&vips, Situation::default());
    programs.next_end().await;
    assert_eq!(lines()[1..], ["vip_released web 192.0.2.80/24 192.0.2.81/24"]);
    let problem = programs.faults.all().remove(0);
    assert_eq!(
        (problem.object.to_string().as_str(), problem.reason.as_str()),
        ("vip web", "`on_release` failed: exit status 3")
    );
    assert_eq!(events.latest(1)[0].kind, Kind::VipProgramFailed);

    // Nothing has changed.
    programs.update(&vips, Situation::default());
    assert!(programs.is_idle());

    // A VIP that leaves the file is released.
    programs.update(&vips, owning);
    programs.next_end().await;
    programs.update(&[], Situation::default());
    programs.next_end().await;
    assert_eq!(lines().len(), 4);
    assert!(lines()[3].starts_with("vip_released"));
    programs.update(&[], Situation::default());
    assert!(programs.is_idle() && programs.vips.is_empty());
}

#[tokio::test]
async fn a_fault_and_a_stop_are_releases_unless_the_file_has_their_keys() {
    let web = [VipId::of("web")];
    let backup = Situation::default();
    let owner = Situation { owned: &web, ..backup };
    let faulty = Situation { faulty: &web, ..backup };
    let stopped = Situation { stopped: &web, ..faulty };
    let mut vips = vips(Path::new("/dev/null"));
    let program = VipHook::Run(vips[0].on_acquire.clone());
    let table = [
        (VipHook::AsRelease, "on_acquire on_release - on_acquire on_release"),
        (VipHook::Run(Vec::new()), "on_acquire - on_release on_acquire -"),
        (program, "on_acquire on_fault on_release on_acquire on_stop"),
    ];
    for (hook, expected) in table {
        vips[0].on_fault = hook.clone();
        vips[0].on_stop = hook;
        let mut programs = VipPrograms::new(Faults::new(Events::default()));
        let mut keys = Vec::new();
        for situation in [owner, faulty, backup, owner, stopped] {
            programs.update(&vips, situation);
            let Some(Job::Hook(key)) = programs.vips[&vips[0].name].job else {
                keys.push("-");
                continue;
            };
            keys.push(key);
            programs.next_end().await;
        }
        assert_eq!(keys.join(" "), expected);
    }
}

#[tokio::test]
async fn the_programs_of_a_list_run_at_the_same_time_also_if_one_fails() {
    let directory = tempfile::tempdir().unwrap();
    fs::set_permissions(directory.path(), Permissions::from_mode(0o777)).unwrap();
    let results = directory.path().join("results");
    let mut vips = vips(&results);
    // The first program ends only after the last one has begun.
    let mut waiting = vips[0].on_release[0].clone();
    waiting.program.arguments[1] = "until [ -e \"$0\" ]; do sleep 0.01; done; echo last >>\"$0\"".to_owned();
    vips[0].on_release.insert(0, waiting);
    let mut programs = VipPrograms::new(Faults::new(Events::default()));

    programs.update(&vips, Situation::default());
    programs.next_end().await;
    let text = fs::read_to_string(&results).unwrap();
    assert!(text.contains("vip_released web") && text.contains("last"), "{text}");
    assert_eq!(programs.faults.all()[0].reason, "`on_release` failed: exit status 3 (/bin/sh)");
}
