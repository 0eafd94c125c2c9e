use ottla_metadata::configs::Layers;
use ottla_runtime::threads::Placement;
use ottla_server::config::ResourceConfig;
use ottla_server::internals::RESOURCES_MIB as MIB;

fn resources(overrides: &[&str]) -> ResourceConfig {
    let overrides: Vec<String> = overrides.iter().map(|line| (*line).to_owned()).collect();
    ottla_server::config::load(None, &overrides).unwrap().0.resources
}

#[test]
fn kafkas_usual_thread_configs_use_every_processor() {
    let usual = resources(&["num.network.threads=3", "num.io.threads=8"]);
    assert_eq!(
        [1, 2, 64].map(|count| usual.request_threads(count)),
        [1, 2, 64].map(|it| (it, Placement::ByLoad))
    );
}

#[test]
fn exact_thread_count_applies_on_any_machine() {
    let exact = resources(&["num.request.threads=8", "num.network.threads=3"]);
    assert_eq!([1, 2, 64].map(|processors| exact.request_threads(processors)), [(8, Placement::InTurn); 3]);
}

#[test]
fn budgets_leave_room_at_every_memory_limit() {
    for mib in [64, 100, 256, 512, 1024, 2048, 16_384, 1 << 20] {
        let b = resources(&[&format!("memory.limit.bytes={}", mib * MIB)]).budgets();
        let requests = b.frames + b.decoded + b.responses + 2 * b.fetch_sessions;
        let total = requests + b.receive_buffers + b.tail_cache + b.cleaner;
        assert!(total < mib * MIB * 2 / 3, "{mib} MiB: {b:?}");
        // Only a broker with tiered storage has this cache.
        assert!(total + b.remote_cache < mib * MIB * 7 / 10, "{mib} MiB: {b:?}");
    }
}

#[test]
fn explicit_cleaner_buffer_overrides_the_derived_one() {
    let (resources, mut layers) = (resources(&["memory.limit.bytes=268435456"]), Layers::default());
    assert_eq!(resources.cleaner_bytes(&layers), 32 * MIB);
    layers.dynamic_default.insert("log.cleaner.dedupe.buffer.size".into(), "134217728".into());
    assert_eq!(resources.cleaner_bytes(&layers), 128 * MIB);
}

#[test]
fn remote_cache_is_a_bounded_part_of_the_memory_unless_it_is_set() {
    assert_eq!(resources(&["memory.limit.bytes=1099511627776"]).budgets().remote_cache, 1024 * MIB);
    assert_eq!(resources(&["remote.storage.cache.bytes=2147483648"]).budgets().remote_cache, 2048 * MIB);
}

#[test]
fn explicit_request_budget_overrides_the_derived_one() {
    let budgets =
        resources(&["memory.limit.bytes=536870912", "queued.max.request.bytes=209715200"]).budgets();
    assert_eq!(
        budgets.summary(),
        [
            "request budgets in MiB: frames 200, decoded 64, responses 64, fetch sessions 32",
            "other budgets in MiB: receive buffers 8, tail cache 4, log cleaner 64, remote cache 16"
        ]
    );
}
