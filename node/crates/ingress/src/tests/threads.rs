//! Tests of a listener beside a blocked thread.

use actix_rt::Arbiter;

use super::*;

#[actix_rt::test]
async fn a_listener_greets_clients_whichever_session_thread_is_blocked() {
    for blocked in 0..2 {
        let arbiters: Vec<_> = (0..2).map(|_| Arbiter::new().handle()).collect();
        let (_release, released) = std::sync::mpsc::channel::<()>();
        arbiters[blocked].spawn_fn(move || _ = released.recv());
        let deps = IngressDeps {
            acceptor: Some(Arbiter::new().handle()),
            ..IngressDeps::standalone(Arc::<LocalhostResolver>::default())
        };
        let config = Arc::new(ArcSwap::from_pointee(parse(LISTENER)));
        let ingress = Ingress::start(config, FakeQueue::new(true), Arc::default(), arbiters, deps);
        let ingress = ingress.unwrap();
        let connect = async || {
            Client(BufReader::new(TcpStream::connect(ingress.addresses()[0]).await.unwrap()))
        };
        // One of the first two clients goes to the blocked thread, and the other is greeted.
        let mut first = [connect().await, connect().await];
        first[1 - blocked].expect("220").await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        for _ in 0..4 {
            connect().await.expect("220").await;
        }
    }
}
