//! The series of the process. Those that come from `/proc` exist only on Linux.

use std::fs;
use std::time::Duration;

use rustix::process::{Resource, getrlimit};
use rustix::time::{ClockId, clock_gettime};

use super::page::{Labels, Page};

/// Writes the series.
pub fn write(page: &mut Page) {
    let version = Labels::of("version", env!("CARGO_PKG_VERSION"));
    page.gauge("ottla_build_info", "1, with the version as a label.").sample(&version, 1);
    let cpu = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default();
    page.counter("process_cpu_seconds_total", "User and system CPU time.").value(cpu.as_secs_f64());
    let descriptors_max = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    page.gauge("process_max_fds", "The limit on open file descriptors.").value(descriptors_max);
    if let Ok(descriptors) = fs::read_dir("/proc/self/fd") {
        page.gauge("process_open_fds", "Open file descriptors.").value(descriptors.count());
    }
    if let Some(kib) = number_in("/proc/self/status", "VmRSS:") {
        page.gauge("process_resident_memory_bytes", "Resident memory.").value(kib << 10);
    }
    for (name, help, field) in [
        ("kafka_server_kafkaserver_linux_disk_read_bytes", "Bytes read from disks.", "read_bytes:"),
        ("kafka_server_kafkaserver_linux_disk_write_bytes", "Bytes written to disks.", "write_bytes:"),
    ] {
        if let Some(bytes) = number_in("/proc/self/io", field) {
            page.gauge(name, help).value(bytes);
        }
    }
}

/// Returns the number after `field` at the start of a line of `file`.
fn number_in(file: &str, field: &str) -> Option<u64> {
    let text = fs::read_to_string(file).ok()?;
    text.lines().find_map(|line| line.strip_prefix(field))?.split_whitespace().next()?.parse().ok()
}
