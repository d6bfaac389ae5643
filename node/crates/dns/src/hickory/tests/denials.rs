//! Tests of a name server that denies names which exist.

use std::sync::atomic::AtomicBool;

use hickory_resolver::proto::rr::rdata::NS;

use super::*;

/// A server that denies every name with `code` while the flag is set. If it `has_internet`, it
/// otherwise resolves `com.`.
async fn server(code: ResponseCode, has_internet: bool) -> (Server, Arc<AtomicBool>) {
    let is_broken = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&is_broken);
    let respond = move |query: &Message| {
        let mut response = reply(query)?;
        if flag.load(Ordering::SeqCst) {
            let soa = SOA::new(name("ns.test."), name("root.test."), 1, 3600, 600, 86400, 600);
            response.metadata.response_code = code;
            response.answers.clear();
            response.authorities = vec![Record::from_rdata(name("test."), 600, RData::SOA(soa))];
        } else if has_internet && *query.queries[0].name() == name("com.") {
            response.metadata.response_code = ResponseCode::NoError;
            let servers = RData::NS(NS(name("ns.test.")));
            response.add_answer(Record::from_rdata(name("com."), 600, servers));
        }
        Some(response)
    };
    (Server::with(respond).await, is_broken)
}

#[tokio::test]
async fn false_denials_are_temporary_and_are_not_cached() {
    for code in [ResponseCode::NXDomain, ResponseCode::NoError] {
        for (has_internet, known) in [(true, &["d.test"][..]), (false, &["d.test", "null.test"])] {
            let (server, is_broken) = server(code, has_internet).await;
            let resolver = server.resolver("");
            for domain in known {
                resolver.mx(domain).await.expect("found");
            }
            assert_eq!(resolver.mx("gone.test").await, Err(DnsError::NoSuchDomain));

            is_broken.store(true, Ordering::SeqCst);
            assert!(is_temporary(&resolver.addresses("mx1.d.test").await), "{code}");
            assert!(is_temporary(&resolver.texts("a.echo.test").await), "{code}");
            let error = resolver.mx("odd.test").await.unwrap_err().temporary();
            assert!(error.is_some_and(|text| text.contains("denies names that exist")), "{code}");

            is_broken.store(false, Ordering::SeqCst);
            assert_eq!(resolver.mx("odd.test").await.map(|hosts| hosts.len()), Ok(1));
            assert_eq!(resolver.addresses("mx1.d.test").await.map(|found| found.len()), Ok(2));
            assert_eq!(resolver.mx("absent.test").await, Err(DnsError::NoSuchDomain));
        }
    }
}

#[tokio::test]
async fn the_next_server_is_asked_after_a_false_denial() {
    let ((first, is_broken), second) =
        (server(ResponseCode::NXDomain, true).await, Server::start().await);
    let resolver = SystemResolver::new(&[first.address, second.address], None).unwrap();
    for domain in ["d.test", "null.test"] {
        resolver.mx(domain).await.expect("found");
    }
    is_broken.store(true, Ordering::SeqCst);
    assert_eq!(resolver.mx("odd.test").await.map(|hosts| hosts.len()), Ok(1));
}
