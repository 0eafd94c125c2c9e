//! Warms up the JVMs of a subject with a cell's own load, and measures how much they are still compiling.
//!
//! A JVM that compiles needs many times the CPU time of a warm one, and each new load runs other code. A subject
//! without a JVM gets no warm-up.

use std::time::Instant;

use anyhow::Result;

use crate::Options;
use crate::process_tree::{ProcessTree, Threads};

/// A JVM is warm while its compiler threads take less than this share of its CPU time.
pub const WARM_SHARE: f64 = 0.05;
/// The shortest time over which that share is judged.
const WINDOW_SECONDS: f64 = 5.0;
/// No further run of a warm-up starts after this time.
const SECONDS_MAX: f64 = 120.0;
/// The names of HotSpot's compiler threads, as Linux shortens them.
const COMPILER_THREADS: [&str; 2] = ["C1 CompilerThre", "C2 CompilerThre"];

/// The JVMs that the benchmark has started. They count as one.
#[derive(Clone, Copy)]
pub struct Jvms {
    /// A JVM that is part of the load, and does not count.
    pub load_pid: Option<u32>,
}

impl Jvms {
    pub const ALL: Self = Self { load_pid: None };

    /// Repeats `run` until the JVMs are warm, or the time is up.
    pub fn warm_up<T>(self, options: &Options, mut run: impl FnMut() -> Result<T>) -> Result<()> {
        let begun = Instant::now();
        let has_time = || begun.elapsed() < options.seconds(SECONDS_MAX);
        let mut is_warm = self.threads()?.is_empty();
        while !is_warm && has_time() {
            let window_end = Instant::now() + options.seconds(WINDOW_SECONDS);
            let ((), share) = self.observe(|| {
                while Instant::now() < window_end && has_time() {
                    run()?;
                }
                Ok(())
            })?;
            is_warm = share < WARM_SHARE;
            if is_warm || !has_time() {
                eprintln!("  warm-up: {} s, compilers at {:.1}%", begun.elapsed().as_secs(), share * 100.0);
            }
        }
        Ok(())
    }

    /// Returns the result of `work`, and the compiler threads' share of the JVMs' CPU time meanwhile. Without a JVM,
    /// that is 0.
    pub fn observe<T>(self, work: impl FnOnce() -> Result<T>) -> Result<(T, f64)> {
        let before = self.threads()?;
        let result = work()?;
        Ok((result, compiler_share(&self.threads()?.since(&before))))
    }

    fn threads(self) -> Result<Threads> {
        let mut threads = Threads::default();
        for pid in ProcessTree::of(std::process::id()).pids()? {
            let of_process = Threads::of(pid)?;
            if Some(pid) != self.load_pid && of_process.iter().any(|(name, _)| is_compiler(name)) {
                threads.extend(of_process);
            }
        }
        Ok(threads)
    }
}

fn is_compiler(thread_name: &str) -> bool {
    COMPILER_THREADS.contains(&thread_name)
}

fn compiler_share(threads: &Threads) -> f64 {
    let compiling: u64 = threads.iter().filter(|(name, _)| is_compiler(name)).map(|(_, ns)| ns).sum();
    compiling as f64 / threads.cpu_ns().max(1) as f64
}

#[cfg(test)]
mod tests {
    use std::process::Stdio;

    use clap::Parser;
    use ottla_e2e::process;

    use super::*;

    #[test]
    fn only_a_jvm_that_is_not_the_load_is_warmed_up() {
        let dir = tempfile::tempdir().unwrap();
        let source = "class Wait { public static void main(String[] args) throws Exception {\
                      System.out.println(); System.in.read(); } }";
        std::fs::write(dir.path().join("Wait.java"), source).unwrap();
        let mut java = process::bound("java");
        java.arg(dir.path().join("Wait.java")).stdin(Stdio::piped()).stdout(Stdio::piped());
        let (mut jvm, share) = Jvms::ALL
            .observe(|| {
                let mut jvm = process::spawn(java)?;
                std::io::Read::read_exact(jvm.stdout.as_mut().unwrap(), &mut [0])?;
                Ok(jvm)
            })
            .unwrap();
        assert!((WARM_SHARE..1.0).contains(&share), "a JVM that has just started is at {share}");

        let options = Options::parse_from(["bench", "--scale", "0.01"]);
        let is_run = |jvms: Jvms| jvms.warm_up(&options, || -> Result<()> { anyhow::bail!("run") }).is_err();
        assert!(is_run(Jvms::ALL));
        assert!(!is_run(Jvms { load_pid: Some(jvm.id()) }));
        assert!(jvm.wait().unwrap().success());
    }
}
