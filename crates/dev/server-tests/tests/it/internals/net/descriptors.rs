use ottla_server::internals::DescriptorShares;

#[test]
fn clients_get_what_log_files_and_the_reserve_leave() {
    for (limit, log_files, reserved, client_connections) in [
        (64, 64, 8, 8),
        (160, 64, 20, 76),
        (1000, 250, 125, 625),
        (1024, 256, 128, 640),
        (20_000, 5000, 128, 14_872),
    ] {
        assert_eq!(DescriptorShares::of(limit), DescriptorShares { log_files, reserved, client_connections });
    }
}
