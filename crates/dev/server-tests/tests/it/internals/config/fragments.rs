use ottla_server::config::Properties;
use ottla_server::internals::remove_fragments;

#[test]
fn lines_of_a_broken_secret_are_removed_without_being_shown() {
    let text = "ssl.keystore.key=-----BEGIN PRIVATE KEY-----\nhunter1+/\nhunter2==\n-----END PRIVATE KEY-----\n\
                plugin.option=1\nport=9092\nplugin.empty=\nssl.key.passwordhunter3\nnode.id=1\n\
                listener.name.a.oauthbearer.sasl.oauthbearer.client.credentials.client.secret=\n\
                listener.name.a.plain.sasl.jaas.config=PlainLoginModule required\nhunter4=\"x\";\n\
                ssl.keystore.password=\nhunter.5\nsuper.users=\n";
    let (mut properties, mut warnings) = (Properties::parse("f", text).unwrap(), Vec::new());
    remove_fragments(&mut properties, &mut warnings);
    let places: Vec<_> = warnings.iter().map(|warning| warning.split(':').next().unwrap()).collect();
    assert_eq!(places, [2, 3, 4, 8, 12, 14].map(|line| format!("f, line {line}")));
    assert_eq!(properties.iter().count(), 9);
    assert!(!format!("{properties:?}{warnings:?}").contains("hunter"));
}
