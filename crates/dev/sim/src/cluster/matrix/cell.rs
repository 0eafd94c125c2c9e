//! The cells of a stopped cluster, and the damage of each.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::path::{Path, PathBuf};

use ottla_commit_log::disk::{CrashImage, SimDamage, SimFault, read_file};
use ottla_commit_log::{Disk, METADATA_TOPIC, SimDisk, names};

use super::history::{History, Stopped};
use super::promise::{self, Harm, Outcome};
use super::site::{DAMAGED, DIR, Site, TOPICS};
use super::{Replicas, Stop};

/// The name that stands for all files at the top whose names begin with a dot.
const DOTFILES: &str = ".*";
/// The name that stands for the whole disk.
const DISK: &str = "*";
/// The commits of a journal file follow a header of this size.
const JOURNAL_HEADER_BYTES: usize = 4096;

pub struct Cell<'a> {
    pub stopped: &'a Stopped,
    /// Relative to the log directory.
    name: String,
    damage: Damage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Damage {
    Missing,
    Empty,
    Cut,
    Zeroed,
    /// The position and the mask.
    Flipped(usize, u8),
    /// The index in [`Stopped::copies`].
    Older(usize),
    FailedWrite,
    FailedSync,
}

impl<'a> Cell<'a> {
    pub fn all(stopped: &'a Stopped) -> Vec<Self> {
        let disk = &stopped.disks[0];
        let dirs = disk
            .list(Path::new(DIR))
            .unwrap_or_default()
            .into_iter()
            .filter(|it| it.is_dir)
            .map(|it| it.name + "/");
        let mut cells = Vec::new();
        // Nothing could show an only node that its whole disk is another.
        if stopped.setting.replicas != Replicas::One {
            let damages = [Damage::Missing, Damage::Older(0), Damage::Older(stopped.copies.len() / 2)];
            cells.extend(damages.map(|damage| Self { stopped, name: DISK.to_owned(), damage }));
        }
        for dir in dirs.chain([String::new()]) {
            let whole = if dir.is_empty() { DOTFILES.to_owned() } else { dir.clone() };
            let damages =
                [Damage::Missing, Damage::Empty, Damage::Older(0), Damage::Older(stopped.copies.len() / 2)];
            cells.extend(damages.map(|damage| Self { stopped, name: whole.clone(), damage }));
            let mut kinds = BTreeMap::<String, Vec<String>>::new();
            for name in files(disk, &dir) {
                kinds.entry(name.replace(|it: char| it.is_ascii_digit(), "")).or_default().push(name);
            }
            for names in kinds.values() {
                // The segment before the last is closed, but not synced.
                let is_chosen = |at: &usize| [0, (names.len() - 1) / 2].contains(at) || at + 2 >= names.len();
                for at in (0..names.len()).filter(is_chosen) {
                    let (name, is_last) = (&names[at], at + 1 == names.len());
                    cells.extend(damages_of(stopped, name, is_last).map(|damage| Self {
                        stopped,
                        name: name.clone(),
                        damage,
                    }));
                }
            }
        }
        cells
    }

    pub fn run(&self) -> Result<Outcome, String> {
        let (mut site, mut history) = (self.stopped.site(), self.stopped.history.clone());
        let has_struck = match self.damage {
            Damage::FailedWrite => self.fail(&mut site, &mut history, SimFault::FailWrite(0))?,
            Damage::FailedSync => self.fail(&mut site, &mut history, SimFault::FailSync(0))?,
            Damage::Missing if self.name == DISK => {
                site.host(DAMAGED).replace_disk(1);
                true
            }
            Damage::Older(index) if self.name == DISK => {
                site.host(DAMAGED).disk = self.stopped.copies[index].kill().crash(CrashImage::LoseUnsynced);
                true
            }
            _ => self.apply(&site.host(DAMAGED).disk).map(|()| true).map_err(|error| error.to_string())?,
        };
        let harm = Harm {
            may_refuse: self.may_refuse(),
            may_be_foreign: self.name == "meta.properties",
            destroyed: TOPICS.map(|topic| (topic, self.destroyed(topic))).into(),
        };
        if !has_struck {
            return Ok(Outcome::Missed);
        }
        match promise::check(&harm, site, history) {
            Err(error) if self.excuse().is_some_and(|it| error.ends_with(it)) => Ok(Outcome::Excused),
            outcome => outcome,
        }
    }

    /// Returns the violation that a known limit covers in this cell.
    fn excuse(&self) -> Option<&'static str> {
        let has_crashed = self.stopped.setting.stop != Stop::Clean;
        match (self.name.as_str(), self.damage) {
            // It looks like a replica that was down for longer than `delete.retention.ms`.
            (DISK, Damage::Older(_)) => Some(promise::KEY_HAS_RETURNED),
            // It looks like a damaged checkpoint of the log start offsets, which must delete nothing.
            (DOTFILES, Damage::Older(_)) if has_crashed => Some(promise::RECORD_HAS_RETURNED),
            _ => None,
        }
    }

    /// Lets a write or a sync fail, restarts the node with its page cache, writes more, and stops it.
    fn fail(&self, site: &mut Site, history: &mut History, fault: SimFault) -> Result<bool, String> {
        site.start(|_| true);
        site.elect_damaged()?;
        promise::forget_unsynced(site, history)?;
        let disk = site.host(DAMAGED).disk.clone();
        disk.aim_at(&path(&self.name));
        disk.inject(fault);
        let written =
            (0..3).try_for_each(|_| history.write_round(site)).and_then(|()| history.checkpoint(site));
        site.advance(1100);
        if disk.is_armed() {
            return written.map(|()| false);
        }
        site.stop(DAMAGED, Stop::Killed)?;
        site.start(|_| true);
        site.elect_damaged()?;
        history.write_round(site)?;
        history.checkpoint(site)?;
        history.stop_damaged(site).map(|()| true)
    }

    fn apply(&self, disk: &SimDisk) -> std::io::Result<()> {
        let members = |disk| match &*self.name {
            DOTFILES => files(disk, "").into_iter().filter(|name| name.starts_with('.')).collect(),
            dir if dir.ends_with('/') => files(disk, dir),
            name => vec![name.to_owned()],
        };
        if let Damage::Older(index) = self.damage {
            let copy = &self.stopped.copies[index];
            members(disk).iter().try_for_each(|name| disk.remove_file(&path(name)))?;
            return members(copy).iter().try_for_each(|name| {
                ottla_commit_log::disk::write_file_atomically(disk, &path(name), &content(copy, name))
            });
        } else if self.damage == Damage::Missing && self.name.ends_with('/') {
            return disk.remove_dir(&path(&self.name));
        }
        for name in members(disk) {
            let mut bytes = content(disk, &name);
            match self.damage {
                Damage::Cut => bytes.truncate(used_len(&bytes) / 2),
                Damage::Zeroed => bytes.fill(0),
                Damage::Flipped(position, mask) => bytes[position] ^= mask,
                _ => bytes.clear(),
            }
            match self.damage == Damage::Missing || self.name.ends_with('/') {
                true => disk.remove_file(&path(&name))?,
                false => disk.damage(&path(&name), SimDamage::Content(bytes))?,
            }
        }
        Ok(())
    }

    fn may_refuse(&self) -> bool {
        let is_one_commit = matches!(self.damage, Damage::Flipped(JOURNAL_HEADER_BYTES.., _));
        self.name.starts_with(METADATA_TOPIC)
            || self.name == "meta.properties"
            || self.has_journal() && !is_one_commit
    }

    fn has_journal(&self) -> bool {
        names::is_journal_file(&self.name) || self.name == DOTFILES
    }

    fn destroyed(&self, topic: &str) -> Range<i64> {
        let dir = format!("{topic}-0/");
        let base_of = |name: &str| Some(names::parse_offset_file(name.strip_prefix(&dir)?, names::LOG)?.0);
        match base_of(&self.name) {
            _ if matches!(self.damage, Damage::FailedWrite | Damage::FailedSync) => 0..0,
            _ if self.name == dir || self.has_journal() => 0..i64::MAX,
            Some(base) => {
                base..files(&self.stopped.disks[0], &dir)
                    .iter()
                    .filter_map(|it| base_of(it))
                    .find(|next| *next > base)
                    .unwrap_or(i64::MAX)
            }
            None => 0..0,
        }
    }
}

/// Returns the damage that changes a file.
fn damages_of(stopped: &Stopped, name: &str, is_last: bool) -> impl Iterator<Item = Damage> {
    let (bytes, mut damages) = (content(&stopped.disks[0], name), vec![Damage::Missing]);
    let len = used_len(&bytes);
    if len > 0 {
        damages.extend([Damage::Empty, Damage::Cut, Damage::Zeroed]);
        let middle = (len * 3 / 8..len).find(|at| bytes[*at] != 0).unwrap_or(0);
        damages.extend([7.min(len - 1), middle, len - 1].map(|position| Damage::Flipped(position, 4)));
    }
    // A checkpoint has a number for each topic.
    let text = String::from_utf8_lossy(&bytes);
    let lines =
        TOPICS.iter().filter_map(|topic| Some(text.find(&format!("\n{topic} 0 "))? + topic.len() + 4));
    damages.extend(
        lines.flat_map(|at| [Damage::Flipped(at, 2), Damage::Flipped(at, 4), Damage::Flipped(at + 1, 4)]),
    );
    let differs = |copy: &SimDisk| read_file(copy, &path(name)).is_ok_and(|older| older != bytes);
    let older = [stopped.copies.iter().position(differs), stopped.copies.iter().rposition(differs)];
    damages.extend(older.into_iter().flatten().map(Damage::Older));
    damages.dedup();
    damages.into_iter().chain([Damage::FailedWrite, Damage::FailedSync].into_iter().filter(move |_| is_last))
}

fn path(name: &str) -> PathBuf {
    Path::new(DIR).join(name.trim_end_matches('/'))
}

fn files(disk: &SimDisk, dir: &str) -> Vec<String> {
    disk.list(&path(dir))
        .unwrap_or_default()
        .iter()
        .filter(|it| !it.is_dir)
        .map(|it| format!("{dir}{}", it.name))
        .collect()
}

/// Returns no bytes for the reserve, which the simulated disk does not store.
fn content(disk: &SimDisk, name: &str) -> Vec<u8> {
    read_file(disk, &path(name)).unwrap_or_default()
}

/// Returns the length of a file without the zeros at its end.
fn used_len(bytes: &[u8]) -> usize {
    bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)
}

impl fmt::Display for Cell<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {:?}", self.stopped.setting, self.name.replace("00000000000000000", ""), self.damage)
    }
}
