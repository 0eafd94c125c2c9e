//! Passwords that change in their config provider while a node runs.

use ottla_poll::until_async;

use super::*;

#[tokio::test]
async fn listener_and_own_clients_follow_a_password_unless_it_is_invalid() {
    let (log, secret) = (Log::capture(), TempDir::new().unwrap());
    let write = |password: &str| fs::write(secret.path().join("password"), password).unwrap();
    write("first-secret");
    let reference = format!("\"${{dir:{}:password}}\"", secret.path().display());
    let configs = format!(
        "config.providers=dir\nconfig.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider\n\
         inter.broker.listener.name=SECURE\nsasl.enabled.mechanisms=PLAIN\nsasl.mechanism.inter.broker.protocol=PLAIN\n\
         listener.name.secure.plain.sasl.jaas.config={PLAIN_MODULE} username=node password={reference} user_node={reference};\n"
    );
    let secured = Secured::start("SASL_PLAINTEXT", &configs).await;
    let accepts = async |password| secured.principal_of(&login("PLAIN", "node", password)).await.is_ok();
    // A hosted service keeps such a copy from its start.
    let own = RpcNetwork::new().secured(secured.node.running.node.security().to_brokers().security());
    let address = NodeAddress { host: "127.0.0.1".into(), port: secured.address().port() };

    write("broken\"-secret");
    log.expect("keeping the previous passwords").await;
    assert!(accepts("first-secret").await);
    write("second-secret");
    until_async(async || log.text().contains("reloaded the passwords").then_some(())).await;
    assert!(accepts("second-secret").await && !accepts("first-secret").await);
    assert!(NodeClient::connect(&own, &address, "test", Duration::from_secs(60)).await.is_ok());
    assert!(!log.text().contains("-secret"), "{}", log.text());
}
