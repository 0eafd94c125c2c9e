//! The check of a dynamic update.

use ottla_tls::internals::{Credentials, check_update};
use ottla_tls::{ListenerUse, TlsSettings};

/// Returns stores with one self-signed certificate that expires in `year`.
fn until(year: i32) -> Credentials {
    let (mut params, key) = (rcgen::CertificateParams::default(), rcgen::KeyPair::generate().unwrap());
    params.not_after = rcgen::date_time_ymd(year, 1, 1);
    let pem = key.serialize_pem() + &params.self_signed(&key).unwrap().pem();
    let settings = TlsSettings::parse(&|name| name.ends_with(".pem").then(|| pem.clone()));
    Credentials::load(settings.unwrap(), None).unwrap()
}

#[test]
fn expired_inter_broker_certificate_can_be_replaced_only_by_a_valid_one() {
    check_update(&until(2001), &until(3001), ListenerUse::InterBroker).unwrap();
    let error = check_update(&until(2001), &until(2002), ListenerUse::InterBroker).unwrap_err();
    assert!(error.message.contains("expired at 2002"), "{error}");
}
