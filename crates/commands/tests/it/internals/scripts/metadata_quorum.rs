use ottla_admin::quorum::format_endpoint as url;
use ottla_commands::internals::{controller_id, metadata_directory, metadata_quorum_endpoints as endpoints};
use ottla_commands::scripts::metadata_quorum::Properties;

fn properties(pairs: &[(&str, &str)]) -> Properties {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

#[test]
fn voter_is_read_from_the_controller_config() {
    let mut config = properties(&[
        ("node.id", "3"),
        ("process.roles", "controller"),
        ("log.dirs", "/a,/b"),
        ("controller.listener.names", "CONTROLLER,other"),
        ("listeners", "CONTROLLER://:9093,OTHER://[::1]:9094"),
    ]);
    assert_eq!(controller_id(&config).unwrap(), 3);
    assert_eq!(metadata_directory(&config).unwrap(), "/a");
    let urls: Vec<_> = endpoints(&config).unwrap().iter().map(url).collect();
    assert_eq!(urls, ["CONTROLLER://localhost:9093", "OTHER://[::1]:9094"]);
    config.extend(properties(&[("metadata.log.dir", "/m"), ("advertised.listeners", "CONTROLLER://c:1")]));
    assert_eq!(metadata_directory(&config).unwrap(), "/m");
    assert_eq!(url(&endpoints(&config).unwrap()[0]), "CONTROLLER://c:1");
    config.insert("process.roles".into(), "broker".into());
    assert!(controller_id(&config).is_err());
}
