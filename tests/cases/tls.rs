//! First calls over TLS. For wrong certificates see the tests in `connections`.

use tests::process::{Api, Body, Holder, Setup};
use tests::register::Register;
use tests::server::{ClientCertificate, Settings};
use tests::wire::{APP, ENVIRONMENT};
use tests::{RedisServer, tidy, timing};

use super::HOLDER;

/// A hundred new processes make one call in reject mode each, half of them with a client certificate. All get their lock.
#[tokio::test]
async fn b101_first_call_on_a_cold_or_tls_connection() {
    let register = Register::start();
    for certificate in [ClientCertificate::Unasked, ClientCertificate::Required] {
        let server = RedisServer::with(Settings::default().tls(certificate));
        let (address, certificates) = server.tls();
        let mut setup = Setup::new(&server, &register);
        setup.url = format!(
            "rediss://{address}?app={APP}&env={ENVIRONMENT}&tls_ca={}&tls_cert={}&tls_key={}",
            certificates.file("ca.pem"),
            certificates.file("client.pem"),
            certificates.file("client.key"),
        );
        for call in 0..timing::times(15, 50) {
            let mut holder = Holder::start(HOLDER, &setup);
            let id = format!("b101-{call}");
            holder.call("cold", &id, Api::Reject, Body::For(timing::micros(1)));
            assert_eq!(holder.returned("cold"), "", "call {call}, {certificate:?}");
            holder.quit();
        }
        tidy::end(&server, "boleto:b101", timing::lease(), 0).await;
    }
}
