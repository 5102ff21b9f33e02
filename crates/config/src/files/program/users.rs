//! Looks up users and their groups. A directory service such as LDAP can take minutes to answer, so each lookup runs on its own `users`
//! thread, and callers fall back to the previous answer after a timeout.

use std::collections::BTreeMap;
use std::ffi::CString;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{fs, thread};

use healthcheck::child::{set_user_lookup, takes_group_names};
use healthcheck::{Group, User};
use nix::errno::Errno;
use nix::unistd::{self, Gid};

use crate::{names, text};

/// How long callers wait for a user account lookup before they use the previous answer.
const TIMEOUT: Duration = Duration::from_secs(2);
/// How long a user lookup is cached while a file is loaded. Thousands of monitors can name the same user.
const FRESH: Duration = Duration::from_secs(1);
/// How long a user's groups are cached for starting programs. Each lookup can cost a process and a request to a directory service.
const GROUPS_FRESH: Duration = Duration::from_secs(10);

static LOOKUPS: Mutex<BTreeMap<String, Lookup>> = Mutex::new(BTreeMap::new());
static ANSWERED: Condvar = Condvar::new();

type Answer = nix::Result<Option<User>>;

struct Lookup {
    /// When the user account lookup started or, once it is finished, when it ended.
    at: Instant,
    is_running: bool,
    /// The latest result of the user account lookup. While it runs, this is the previous result, or a provisional one with only local
    /// groups.
    answer: Option<Answer>,
}

pub(crate) fn find(name: &str) -> Answer {
    set_user_lookup(|name, timeout| answer(name, GROUPS_FRESH, timeout.min(TIMEOUT)).ok().flatten());
    answer(name, FRESH, TIMEOUT)
}

/// Looks up a user account unless the cached answer is younger than `fresh`. Waits until the lookup has run for `timeout`, so that a lookup
/// that hangs delays only the first callers.
fn answer(name: &str, fresh: Duration, timeout: Duration) -> Answer {
    let mut all = lookups();
    let is_current =
        |it: &Lookup| it.is_running || it.at.elapsed() < fresh && matches!(it.answer, Some(Ok(Some(_))));
    if !all.get(name).is_some_and(is_current) {
        let wanted = name.to_owned();
        thread::Builder::new()
            .name("users".into())
            .spawn(move || look_up(&wanted))
            .map_err(|_| Errno::EAGAIN)?;
        let answer = all.remove(name).and_then(|last| last.answer);
        all.insert(name.to_owned(), Lookup { at: Instant::now(), is_running: true, answer });
    }
    let left = all.get(name).map_or(timeout, |it| timeout.saturating_sub(it.at.elapsed()));
    let waited = ANSWERED.wait_timeout_while(all, left, |all| all.get(name).is_some_and(|it| it.is_running));
    let (all, _) = waited.unwrap_or_else(PoisonError::into_inner);
    all.get(name).and_then(|it| it.answer.clone()).unwrap_or(Err(Errno::ETIMEDOUT))
}

/// Whether the lookup of a user is overdue, so that [`find`] has returned a stale or incomplete answer.
pub(crate) fn is_unanswered(name: &str) -> bool {
    lookups().get(name).is_some_and(|it| it.is_running && it.at.elapsed() >= TIMEOUT)
}

fn lookups() -> MutexGuard<'static, BTreeMap<String, Lookup>> {
    LOOKUPS.lock().unwrap_or_else(PoisonError::into_inner)
}

fn look_up(name: &str) {
    let complete = |(uid, gid): (u32, u32)| {
        let file = fs::read("/etc/group").unwrap_or_default();
        let file = text::decode(&file);
        let group = |gid, is_named: bool| {
            let entry = entries(&file)
                .find(|(name, other, _)| is_named && *other == gid && !name.contains(text::is_raw));
            Group { gid, name: entry.map(|(name, ..)| name.to_owned()) }
        };
        let user = |groups: Vec<u32>| User {
            name: name.to_owned(),
            uid,
            group: group(gid, true),
            other_groups: groups
                .into_iter()
                .filter(|it| *it != gid)
                .map(|it| group(it, takes_group_names()))
                .collect(),
        };
        // Publish a provisional answer from `/etc/group` first. NSS stops at the first source that knows a user, but asks all sources for
        // the groups, which can hang.
        let local = user(local_groups(&file, name));
        if let Some(lookup) = lookups().get_mut(name).filter(|it| !matches!(it.answer, Some(Ok(Some(_))))) {
            lookup.answer = Some(Ok(Some(local.clone())));
        }
        groups(name, gid).map_or(local, user)
    };
    let answer = unistd::User::from_name(name).map(|user| {
        user.map(|user| (user.uid.as_raw(), user.gid.as_raw())).or_else(|| names::user(name)).map(complete)
    });
    if let Some(lookup) = lookups().get_mut(name) {
        // A failed lookup keeps the previous answer.
        let answer = lookup.answer.take().filter(|_| answer.is_err()).unwrap_or(answer);
        *lookup = Lookup { at: Instant::now(), is_running: false, answer: Some(answer) };
    }
    ANSWERED.notify_all();
}

fn groups(name: &str, gid: u32) -> Option<Vec<u32>> {
    names::groups(name).or_else(|| {
        let groups = unistd::getgrouplist(&CString::new(name).ok()?, gid.into()).ok()?;
        Some(groups.into_iter().map(Gid::as_raw).collect())
    })
}

/// The name, the number and the members of each group in a group(5) file.
fn entries(file: &str) -> impl Iterator<Item = (&str, u32, &str)> {
    file.lines().filter_map(|line| {
        let mut fields = line.split(':');
        Some((fields.next()?, fields.nth(1)?.parse().ok()?, fields.next()?))
    })
}

fn local_groups(file: &str, member: &str) -> Vec<u32> {
    let groups = entries(file).filter(|(.., members)| members.split(',').any(|name| name.trim() == member));
    groups.map(|(_, gid, _)| gid).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_groups_of_a_member_are_read_from_the_file() {
        let file = "root:x:0:\nadm:x:4:alice,_lvsd\nssl:x:101:_lvsd2\n+\nmon:x:995:_lvsd\n";
        assert_eq!(local_groups(file, "_lvsd"), [4, 995]);
    }
}
