use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use super::*;
use crate::config::Config;
use crate::support::events::Events;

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
    let variables = [true, false].map(|is_owned| environment(&vips[0], is_owned));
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
    let events = Events::default();
    let mut programs = VipPrograms::new(Faults::new(events.clone()));

    programs.update(&vips, &web);
    // The VIP is lost while the first program runs.
    programs.update(&vips, &[]);
    programs.next_end().await;
    assert_eq!(lines(), ["vip_acquired web 192.0.2.80/24 192.0.2.81/24"]);
    assert_eq!(programs.faults.all(), []);
    programs.update(&vips, &[]);
    programs.next_end().await;
    assert_eq!(lines()[1..], ["vip_released web 192.0.2.80/24 192.0.2.81/24"]);
    let problem = programs.faults.all().remove(0);
    assert_eq!(
        (problem.object.to_string().as_str(), problem.reason.as_str()),
        ("vip web", "`on_release` failed: exit status 3")
    );
    assert_eq!(events.latest(1)[0].kind, Kind::VipProgramFailed);

    // Nothing has changed.
    programs.update(&vips, &[]);
    assert!(programs.is_idle());

    // A VIP that leaves the file is released.
    programs.update(&vips, &web);
    programs.next_end().await;
    programs.update(&[], &[]);
    programs.next_end().await;
    assert_eq!(lines().len(), 4);
    assert!(lines()[3].starts_with("vip_released"));
    programs.update(&[], &[]);
    assert!(programs.is_idle() && programs.vips.is_empty());
}
