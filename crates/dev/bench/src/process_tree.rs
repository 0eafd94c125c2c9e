//! The CPU time, memory and disk reads of a process and its descendants, from /proc.

use std::collections::HashMap;
use std::ffi::OsString;
use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

/// A process and its descendants. Each query finds the descendants again.
#[derive(Clone, Copy)]
pub struct ProcessTree {
    root: u32,
}

/// One line of /proc/PID/stat.
struct Process {
    pid: u32,
    parent: u32,
    /// User and system time, including that of the children that have exited.
    ticks: u64,
}

impl ProcessTree {
    pub fn of(root: u32) -> Self {
        Self { root }
    }

    /// Returns the process ids, with each parent before its children.
    pub fn pids(self) -> Result<Vec<u32>> {
        Ok(self.processes()?.iter().map(|process| process.pid).collect())
    }

    /// Returns the user and system CPU time so far, rounded to clock ticks.
    pub fn cpu(self) -> Result<Duration> {
        let ticks: u64 = self.processes()?.iter().map(|process| process.ticks).sum();
        Ok(Duration::from_secs_f64(ticks as f64 / rustix::param::clock_ticks_per_second() as f64))
    }

    /// Returns the CPU time that is used while `work` runs. Unlike [`Self::cpu`], this is not rounded to clock ticks,
    /// but it omits threads that exit in the meantime.
    pub fn cpu_during(self, work: impl FnOnce() -> Result<()>) -> Result<Duration> {
        let before = self.threads()?;
        work()?;
        Ok(Duration::from_nanos(self.threads()?.since(&before).cpu_ns()))
    }

    /// Returns the sum of a field of /proc/PID/status in MiB, such as `VmRSS` or `VmHWM`.
    pub fn memory_mib(self, field: &str) -> Result<f64> {
        Ok(self.sum("status", field)? as f64 / 1024.0)
    }

    /// Returns the number of bytes read from storage so far, which excludes reads from the page cache.
    pub fn disk_read_bytes(self) -> Result<u64> {
        self.sum("io", "read_bytes")
    }

    fn sum(self, file: &str, field: &str) -> Result<u64> {
        let value = |pid: u32| -> Option<u64> {
            let text = fs::read_to_string(format!("/proc/{pid}/{file}")).ok()?;
            text.lines().find(|line| line.starts_with(field))?.split_whitespace().nth(1)?.parse().ok()
        };
        // A process may exit after it was listed.
        let sum = self.pids()?.into_iter().filter_map(value).reduce(|sum, value| sum + value);
        sum.with_context(|| format!("/proc/{}/{file} has no {field}", self.root))
    }

    fn threads(self) -> Result<Threads> {
        let mut threads = Threads::default();
        for pid in self.pids()? {
            threads.extend(Threads::of(pid)?);
        }
        ensure!(!threads.is_empty(), "this kernel has no /proc/PID/task/TID/schedstat");
        Ok(threads)
    }

    fn processes(self) -> Result<Vec<Process>> {
        let entries = fs::read_dir("/proc").context("list /proc")?.flatten();
        let all = entries.filter_map(|entry| Process::read(entry.file_name().to_str()?.parse().ok()?));
        let (mut tree, mut others): (Vec<_>, Vec<_>) = all.partition(|process| process.pid == self.root);
        ensure!(!tree.is_empty(), "process {} does not exist", self.root);
        let mut next = 0;
        while let Some(parent) = tree.get(next).map(|process| process.pid) {
            tree.extend(others.extract_if(.., |process| process.parent == parent));
            next += 1;
        }
        Ok(tree)
    }
}

impl Process {
    fn read(pid: u32) -> Option<Self> {
        let text = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        // The name in parentheses may contain anything. The fields after it begin with number 3 of proc_pid_stat(5).
        let fields: Vec<&str> = text.rsplit_once(')')?.1.split_whitespace().collect();
        let ticks = fields.get(11..15)?.iter().map(|field| field.parse::<u64>().ok()).sum::<Option<u64>>()?;
        Some(Self { pid, parent: fields[1].parse().ok()?, ticks })
    }
}

/// The name and the CPU time in nanoseconds of threads, by their ids.
#[derive(Default)]
pub struct Threads(HashMap<OsString, (String, u64)>);

impl Threads {
    /// Reads the threads of one process.
    pub fn of(pid: u32) -> Result<Self> {
        let mut threads = HashMap::new();
        // A process or a thread may exit after it was listed.
        for entry in fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten() {
            let read = |file| fs::read_to_string(entry.path().join(file)).ok();
            let Some((name, times)) = read("comm").zip(read("schedstat")) else { continue };
            let ns = times.split_whitespace().next().context("parse schedstat")?.parse()?;
            threads.insert(entry.file_name(), (name.trim_end().to_owned(), ns));
        }
        Ok(Self(threads))
    }

    pub fn extend(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// Subtracts the CPU time that each thread had in `earlier`.
    pub fn since(mut self, earlier: &Self) -> Self {
        for (id, (_, ns)) in &mut self.0 {
            *ns = ns.saturating_sub(earlier.0.get(id).map_or(0, |(_, ns)| *ns));
        }
        self
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, u64)> {
        self.0.values().map(|(name, ns)| (name.as_str(), *ns))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn cpu_ns(&self) -> u64 {
        self.iter().map(|(_, ns)| ns).sum()
    }
}
