//! Rules for dependencies.

use std::process::Command;

use serde::Deserialize;
use spdx::{Expression, ParseMode};

const LICENCES: [&str; 8] =
    ["0BSD", "Apache-2.0", "BSD-3-Clause", "ISC", "MIT", "MIT-0", "Unicode-3.0", "Zlib"];
const CRATES_IO: &str = "registry+https://github.com/rust-lang/crates.io-index";
const PLATFORMS: [&str; 2] = ["x86_64-unknown-linux-gnu", "aarch64-unknown-linux-gnu"];
/// The packages that lvsd is required to be built on.
const REQUIRED: [&str; 10] =
    ["neli", "netlink-packet-route", "tokio", "reqwest", "serde", "toml", "ipnet", "hmac", "sha1", "tracing"];

#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    id: String,
    license: Option<String>,
    /// Missing for packages of this workspace.
    source: Option<String>,
    dependencies: Vec<Dependency>,
}

#[derive(Deserialize)]
struct Dependency {
    name: String,
    req: String,
    path: Option<String>,
    /// `dev` or `build`. Missing for a normal dependency.
    kind: Option<String>,
}

fn packages(options: &[&str]) -> Vec<Package> {
    let mut cargo = Command::new(env!("CARGO"));
    // The compiler hangs with libfaketime, which the part `environments` loads.
    cargo.env_remove("LD_PRELOAD");
    cargo.args(["metadata", "--format-version=1", "--locked"]).args(options);
    let output = cargo.output().expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice::<Metadata>(&output.stdout).expect("cargo prints metadata").packages
}

#[test]
fn the_required_packages_are_direct_dependencies() {
    let members = packages(&["--no-deps"]);
    for name in REQUIRED {
        let mut dependencies = members.iter().flat_map(|member| &member.dependencies);
        assert!(
            dependencies.any(|dependency| dependency.name == name && dependency.kind.is_none()),
            "no crate of the workspace has {name} as a normal dependency"
        );
    }
}

#[test]
fn dependencies_have_permissive_licences_and_come_from_crates_io() {
    for platform in PLATFORMS {
        for package in packages(&["--all-features", "--filter-platform", platform]) {
            let licence = package.license.as_deref().unwrap_or_default();
            let expression = Expression::parse_mode(licence, ParseMode::LAX);
            let is_allowed = expression.is_ok_and(|expression| {
                expression.evaluate(|licence| {
                    let name = licence.license.id().map(|id| id.name);
                    name.is_some_and(|name| licence.addition.is_none() && LICENCES.contains(&name))
                })
            });
            assert!(is_allowed, "{}: licence {licence:?}", package.id);
            match package.source {
                Some(source) => assert_eq!(source, CRATES_IO, "{}", package.id),
                None => {
                    for it in package.dependencies {
                        assert!(
                            it.req != "*" || it.path.is_some(),
                            "{}: any version of {}",
                            package.id,
                            it.name
                        );
                    }
                }
            }
        }
    }
}
