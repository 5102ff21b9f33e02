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

use crate::names::{self, UserIds};
use crate::text;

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

impl Lookup {
    fn has_user(&self) -> bool {
        matches!(self.answer, Some(Ok(Some(_))))
    }

    /// Whether no new lookup is needed. An answer without a user is never reused.
    fn is_current(&self, max_age: Duration) -> bool {
        self.is_running || (self.at.elapsed() < max_age && self.has_user())
    }
}

pub(crate) fn find(name: &str) -> Answer {
    set_user_lookup(|name, timeout| answer(name, GROUPS_FRESH, timeout.min(TIMEOUT)).ok().flatten());
    answer(name, FRESH, TIMEOUT)
}

/// Looks up a user account unless the cached answer is younger than `max_age`. Waits until the lookup has run for `timeout`, so that a
/// lookup that hangs delays only the first callers.
fn answer(name: &str, max_age: Duration, timeout: Duration) -> Answer {
    let mut lookups = lookups();
    let is_current = lookups.get(name).is_some_and(|lookup| lookup.is_current(max_age));
    if !is_current {
        // The thread needs the lock for its answer, so it finds the entry that is inserted below.
        let user_name = name.to_owned();
        thread::Builder::new()
            .name("users".into())
            .spawn(move || look_up(&user_name))
            .map_err(|_| Errno::EAGAIN)?;
        let answer = lookups.remove(name).and_then(|previous| previous.answer);
        lookups.insert(name.to_owned(), Lookup { at: Instant::now(), is_running: true, answer });
    }

    let elapsed = lookups.get(name).map_or(Duration::ZERO, |lookup| lookup.at.elapsed());
    let wait_result = ANSWERED.wait_timeout_while(lookups, timeout.saturating_sub(elapsed), |lookups| {
        lookups.get(name).is_some_and(|lookup| lookup.is_running)
    });
    let (lookups, _) = wait_result.unwrap_or_else(PoisonError::into_inner);
    lookups.get(name).and_then(|lookup| lookup.answer.clone()).unwrap_or(Err(Errno::ETIMEDOUT))
}

/// Whether the lookup of a user is overdue, so that [`find`] has returned a stale or incomplete answer.
pub(crate) fn is_unanswered(name: &str) -> bool {
    lookups().get(name).is_some_and(|lookup| lookup.is_running && lookup.at.elapsed() >= TIMEOUT)
}

fn lookups() -> MutexGuard<'static, BTreeMap<String, Lookup>> {
    LOOKUPS.lock().unwrap_or_else(PoisonError::into_inner)
}

fn look_up(name: &str) {
    let answer = read_user(name);
    if let Some(lookup) = lookups().get_mut(name) {
        // A failed lookup keeps the previous answer.
        if answer.is_ok() || lookup.answer.is_none() {
            lookup.answer = Some(answer);
        }
        lookup.at = Instant::now();
        lookup.is_running = false;
    }
    ANSWERED.notify_all();
}

fn read_user(name: &str) -> Answer {
    let ids = match unistd::User::from_name(name)? {
        Some(user) => Some(UserIds { uid: user.uid.as_raw(), gid: user.gid.as_raw() }),
        None => names::user(name),
    };
    let Some(ids) = ids else { return Ok(None) };
    let bytes = fs::read("/etc/group").unwrap_or_default();
    let group_file = text::decode(&bytes);

    // Publish a provisional answer from `/etc/group` first. NSS stops at the first source that knows a user, but asks all sources for the
    // groups, which can hang.
    let provisional_user = user_with_groups(name, ids, &local_groups(&group_file, name), &group_file);
    if let Some(lookup) = lookups().get_mut(name)
        && !lookup.has_user()
    {
        lookup.answer = Some(Ok(Some(provisional_user.clone())));
    }

    match groups(name, ids.gid) {
        Some(gids) => Ok(Some(user_with_groups(name, ids, &gids, &group_file))),
        None => Ok(Some(provisional_user)),
    }
}

fn user_with_groups(name: &str, ids: UserIds, gids: &[u32], group_file: &str) -> User {
    let group = Group { gid: ids.gid, name: group_name(group_file, ids.gid) };
    let mut other_groups = Vec::new();
    for &gid in gids.iter().filter(|gid| **gid != ids.gid) {
        let group_name = if takes_group_names() { group_name(group_file, gid) } else { None };
        other_groups.push(Group { gid, name: group_name });
    }
    User { name: name.to_owned(), uid: ids.uid, group, other_groups }
}

fn group_name(file: &str, gid: u32) -> Option<String> {
    let entry = entries(file).find(|entry| entry.gid == gid && !entry.name.contains(text::is_raw))?;
    Some(entry.name.to_owned())
}

fn groups(name: &str, gid: u32) -> Option<Vec<u32>> {
    names::groups(name).or_else(|| {
        let groups = unistd::getgrouplist(&CString::new(name).ok()?, gid.into()).ok()?;
        Some(groups.into_iter().map(Gid::as_raw).collect())
    })
}

/// A line of a group(5) file.
struct GroupEntry<'a> {
    name: &'a str,
    gid: u32,
    /// User names, separated by commas.
    members: &'a str,
}

fn entries(file: &str) -> impl Iterator<Item = GroupEntry<'_>> {
    file.lines().filter_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        let _password = fields.next()?;
        let gid = fields.next()?.parse().ok()?;
        let members = fields.next()?;
        Some(GroupEntry { name, gid, members })
    })
}

fn local_groups(file: &str, member: &str) -> Vec<u32> {
    let groups = entries(file).filter(|entry| entry.members.split(',').any(|name| name.trim() == member));
    groups.map(|entry| entry.gid).collect()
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
