//! Open connections whose user or delegation token is deleted.

use ottla_client::admin::NewDelegationToken;
use ottla_client::config::ScramMechanism::Sha256;
use ottla_client::{Admin, ClientConfig};
use ottla_timers::Timer;

use super::*;

const SCRAM: &str = "SCRAM-SHA-256";

fn admin(secured: &Secured) -> Admin {
    let address = secured.address().to_string();
    let login = [("sasl.mechanism", "PLAIN"), ("sasl.username", "alice"), ("sasl.password", "alice-secret")];
    let place = [("bootstrap.servers", &*address), ("security.protocol", "SASL_PLAINTEXT")];
    Admin::new(&ClientConfig::from_pairs(place.into_iter().chain(login)).unwrap()).unwrap()
}

pub async fn is_served(client: &mut NodeClient) -> bool {
    client.call(&MetadataRequest::default()).await.is_ok()
}

pub async fn await_close(client: &mut NodeClient) {
    until_async(async || (!is_served(client).await).then_some(())).await;
}

#[tokio::test]
async fn deletion_of_a_user_or_a_token_closes_its_connections_and_a_new_password_closes_none() {
    let _timer = Timer::CredentialCheck.set_ms(10);
    let secured =
        Secured::start("SASL_PLAINTEXT", &(sasl_configs() + "delegation.token.secret.key=key\n")).await;
    let (admin, address) = (admin(&secured), secured.address());
    admin.set_scram_credential("dave", Sha256, "dave-secret", 4096).await.unwrap();
    let token = admin.create_delegation_token(&NewDelegationToken::default()).await.unwrap();
    let with_token = format!(
        "sasl.mechanism={SCRAM}\nsasl.jaas.config={SCRAM_MODULE} username=\"{}\" password=\"{}\" tokenauth=true;\n",
        token.id,
        token.hmac.expose()
    );
    let open = async |configs: &str| until_async(async || connect(address, configs).await.ok()).await;
    let mut carol = open(&login(SCRAM, "carol", "carol-secret")).await;
    let (mut dave, mut job) = (open(&login(SCRAM, "dave", "dave-secret")).await, open(&with_token).await);

    admin.set_scram_credential("carol", Sha256, "other-secret", 4096).await.unwrap();
    admin.delete_scram_credential("dave", Sha256).await.unwrap();
    await_close(&mut dave).await;
    assert!(is_served(&mut carol).await && is_served(&mut job).await);
    admin.expire_delegation_token(&token.hmac, None).await.unwrap();
    await_close(&mut job).await;
    assert!(is_served(&mut carol).await);
}

#[tokio::test]
async fn deletion_of_the_nodes_own_user_closes_no_connection() {
    let _timer = Timer::CredentialCheck.set_ms(10);
    let own = format!(
        "inter.broker.listener.name=SECURE\nsasl.mechanism.inter.broker.protocol={SCRAM}\n\
         listener.name.secure.scram-sha-256.sasl.jaas.config={SCRAM_MODULE} username=carol password=carol-secret;\n"
    );
    let secured = Secured::start("SASL_PLAINTEXT", &(sasl_configs() + &own)).await;
    let (admin, address) = (admin(&secured), secured.address());
    admin.set_scram_credential("dave", Sha256, "dave-secret", 4096).await.unwrap();
    let open = async |user: &str| {
        until_async(async || connect(address, &login(SCRAM, user, &format!("{user}-secret"))).await.ok())
            .await
    };
    let (mut carol, mut dave) = (open("carol").await, open("dave").await);
    for user in ["carol", "dave"] {
        admin.delete_scram_credential(user, Sha256).await.unwrap();
    }
    await_close(&mut dave).await;
    assert!(is_served(&mut carol).await);
}
