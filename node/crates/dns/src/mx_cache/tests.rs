use std::net::IpAddr;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;

use super::*;

const DEFAULT_VMTA: &str = "{default}";
const CONFIG: &str = "<mx-rollup-list>\n mx mx.big.test big.rollup\n</mx-rollup-list>\n\
    <domain other.test>\n queue-to member.test\n</domain>\n\
    <domain direct.test>\n queue-to big.rollup\n</domain>\n\
    <domain own.test>\n disable-mx-rollup yes\n</domain>\n";

type Answer = Result<Vec<Mx>, DnsError>;

/// A fake resolver that gives every domain the same MX result and counts the queries. It answers
/// after the given number of seconds.
struct FakeResolver(Mutex<(Answer, usize)>, u64);

impl FakeResolver {
    fn new(answer: Answer) -> Arc<Self> {
        Self::delayed(answer, 0)
    }

    fn delayed(answer: Answer, delay_s: u64) -> Arc<Self> {
        Arc::new(Self(Mutex::new((answer, 0)), delay_s))
    }

    fn set_answer(&self, answer: Answer) {
        self.0.lock().0 = answer;
    }

    fn query_count(&self) -> usize {
        self.0.lock().1
    }
}

impl Resolve for FakeResolver {
    fn mx(&self, _: String) -> BoxFuture<'_, Answer> {
        let mut state = self.0.lock();
        state.1 += 1;
        let answer = state.0.clone();
        Box::pin(async move {
            if self.1 > 0 {
                tokio::time::sleep(Duration::from_secs(self.1)).await;
            }
            answer
        })
    }

    fn addresses(&self, _: String) -> BoxFuture<'_, Result<Vec<IpAddr>, DnsError>> {
        std::future::ready(Err(DnsError::NoRecords)).boxed()
    }

    fn names(&self, _: IpAddr) -> BoxFuture<'_, Result<Vec<String>, DnsError>> {
        std::future::ready(Err(DnsError::NoRecords)).boxed()
    }

    fn clear_cache(&self) {}
}

fn mx_records(hosts: &[(u16, &str)]) -> Answer {
    Ok(hosts.iter().map(|&(preference, host)| Mx { preference, host: host.to_owned() }).collect())
}

/// Makes every cache entry stale.
fn expire_all(mx_cache: &MxCache) {
    let now = monotonic();
    for known in mx_cache.entries.lock().values_mut() {
        (known.fresh_until, known.pending_until) = (now, now);
    }
}

#[tokio::test]
async fn mx_records_determine_the_queue_domain() {
    let config = Config::from_text(CONFIG).unwrap();
    for (answer, domain, expected) in [
        (mx_records(&[(10, "mx.big.test")]), "member.test", "big.rollup"),
        (mx_records(&[(20, "alt.big.test"), (10, "mx.big.test")]), "member.test", "big.rollup"),
        (mx_records(&[(10, "first.test"), (20, "mx.big.test")]), "member.test", "member.test"),
        (mx_records(&[(0, "")]), "member.test", "member.test"),
        (Err(DnsError::NoRecords), "member.test", "member.test"),
        (Err(DnsError::NoRecords), "mx.big.test", "big.rollup"),
        (Err(DnsError::NoSuchDomain), "member.test", "member.test"),
        (mx_records(&[(10, "mx.big.test")]), "own.test", "own.test"),
        (mx_records(&[(10, "mx.big.test")]), "other.test", "big.rollup"),
        (mx_records(&[(10, "mx.small.test")]), "other.test", "member.test"),
        (mx_records(&[(10, "mx.small.test")]), "direct.test", "big.rollup"),
    ] {
        let (mx_cache, _) = MxCache::new(FakeResolver::new(answer.clone()));
        let home = mx_cache.home(&config, domain, DEFAULT_VMTA).await;
        assert_eq!(home.as_deref(), Ok(expected), "{domain} {answer:?}");
        // The result is now cached.
        assert_eq!(mx_cache.queue_domain(&config, domain, DEFAULT_VMTA), expected, "{domain}");
        assert!(mx_cache.is_settled(&config, expected, DEFAULT_VMTA), "{expected}");
    }
    assert_eq!(routed_by(&config, "other.test", DEFAULT_VMTA), "member.test");
    assert_eq!(routed_by(&config, "direct.test", DEFAULT_VMTA), "direct.test");
}

#[tokio::test]
async fn a_stale_result_is_used_when_the_lookup_fails() {
    let config = Config::from_text(CONFIG).unwrap();
    let names = FakeResolver::new(Err(DnsError::Temporary("no answer".to_owned())));
    let (mx_cache, _) = MxCache::new(Arc::clone(&names) as Arc<dyn Resolve>);
    let home = || mx_cache.home(&config, "member.test", DEFAULT_VMTA);
    assert_eq!(home().await, Err("no answer".to_owned()));
    names.set_answer(mx_records(&[(10, "mx.big.test")]));
    assert_eq!(
        home().await,
        Err("no answer".to_owned()),
        "the failure is cached, so that other mail does not wait"
    );
    assert_eq!(names.query_count(), 1);
    let rollup = mx_cache.rollup(&config, "member.test", DEFAULT_VMTA).await;
    assert_eq!(rollup, Ok(Some("big.rollup".to_owned())), "a queue retries its own lookup");
    assert_eq!(home().await.as_deref(), Ok("big.rollup"));
    names.set_answer(Err(DnsError::Temporary("no answer".to_owned())));
    let asked = names.query_count();
    assert_eq!(home().await.as_deref(), Ok("big.rollup"));
    assert_eq!(names.query_count(), asked, "the answer is fresh");
    expire_all(&mx_cache);
    for _ in 0..3 {
        assert_eq!(home().await.as_deref(), Ok("big.rollup"));
    }
    assert_eq!(
        names.query_count(),
        asked + 1,
        "the failed lookup is not repeated for each message"
    );
    assert!(
        mx_cache.answer("member.test").await.is_err(),
        "the current result is still the failure"
    );
    names.set_answer(mx_records(&[(10, "mx.small.test")]));
    expire_all(&mx_cache);
    assert_eq!(home().await.as_deref(), Ok("member.test"));
    names.set_answer(mx_records(&[(10, "mx.big.test")]));
    mx_cache.forget("other.test");
    assert_eq!(home().await.as_deref(), Ok("member.test"), "only another domain was evicted");
    mx_cache.forget("member.test");
    assert_eq!(home().await.as_deref(), Ok("big.rollup"));
}

#[tokio::test]
async fn new_mail_does_not_wait_and_triggers_one_background_lookup() {
    let config = Config::from_text(CONFIG).unwrap();
    let names = FakeResolver::new(mx_records(&[(10, "mx.big.test")]));
    let (mx_cache, looking) = MxCache::new(Arc::clone(&names) as Arc<dyn Resolve>);
    let queue = || mx_cache.queue_domain(&config, "member.test", DEFAULT_VMTA);
    assert_eq!((queue(), queue()), ("member.test".to_owned(), "member.test".to_owned()));
    let looking = tokio::spawn(looking);
    while names.query_count() == 0 {
        tokio::task::yield_now().await;
    }
    assert_eq!(queue(), "big.rollup");
    assert_eq!(names.query_count(), 1);
    // A stale entry is used while it is refreshed in the background.
    expire_all(&mx_cache);
    names.set_answer(mx_records(&[(10, "mx.small.test")]));
    assert_eq!(queue(), "big.rollup");
    while names.query_count() == 1 {
        tokio::task::yield_now().await;
    }
    assert_eq!(queue(), "member.test");
    looking.abort();

    let empty = Config::from_text("").unwrap();
    assert_eq!(mx_cache.queue_domain(&empty, "new.test", DEFAULT_VMTA), "new.test");
    assert_eq!(names.query_count(), 2, "no lookups are made without a rollup list");
}

#[tokio::test]
async fn a_full_cache_evicts_its_oldest_quarter() {
    let cache = MxCache::new(FakeResolver::new(Err(DnsError::NoRecords))).0;
    let start = monotonic();
    for number in 0..=DOMAINS_MAX {
        let fresh_until = start + MX_CACHE_TTL + Duration::from_millis(number as u64);
        let entry = MxCacheEntry { answer: None, fresh_until, pending_until: start };
        cache.put(&number.to_string(), entry);
    }
    let all = cache.entries.lock();
    assert_eq!(all.len(), DOMAINS_MAX - EVICTED + 1);
    assert!((EVICTED..=DOMAINS_MAX).all(|number| all.contains_key(&number.to_string())));
}

#[tokio::test(start_paused = true)]
async fn the_better_answer_of_two_resolvers_counts() {
    // Best first, each with the MX hosts that it yields.
    let answers = [
        (mx_records(&[(10, "mx.test")]), Some("mx.test")),
        (Err(DnsError::NoRecords), Some("a.test")),
        (Err(DnsError::NoSuchDomain), Some("")),
        (Err(DnsError::Temporary("no answer".to_owned())), None),
    ];
    for (own, other) in (0..16_usize).map(|pair| (pair / 4, pair % 4)) {
        for (own_s, other_s) in [(0, 0), (1, 20), (20, 1), (3, 20)] {
            let case = format!("{own} after {own_s} s, {other} after {other_s} s");
            let cache = MxCache::new(FakeResolver::delayed(answers[own].0.clone(), own_s)).0;
            let second = FakeResolver::delayed(answers[other].0.clone(), other_s);
            let chosen: Arc<dyn Resolve> = second.clone();
            cache.set_second_resolver(Box::new(move || Some(Arc::clone(&chosen))));
            let has_early_records = (own == 0 && own_s < 20) || (other == 0 && other_s < 20);
            let limit = Duration::from_secs(if has_early_records { 4 } else { 23 });
            let found = timeout(limit, cache.of("a.test")).await.expect(&case).ok();
            let hosts = found.map(|all| all.iter().map(|mx| &*mx.host).collect::<String>());
            assert_eq!(hosts.as_deref(), answers[own.min(other)].1, "{case}");
            assert_eq!(second.query_count(), usize::from(own > 0 || own_s > 2), "{case}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_own_answer_stands_if_no_second_resolver_is_available() {
    for delay_s in [0, 20] {
        let cache = MxCache::new(FakeResolver::delayed(Err(DnsError::NoRecords), delay_s)).0;
        cache.set_second_resolver(Box::new(|| None));
        assert_eq!(cache.of("a.test").await.unwrap()[0].host, "a.test");
    }
}

#[tokio::test]
async fn a_forced_retry_repeats_only_failed_lookups() {
    let resolver = FakeResolver::new(Err(DnsError::Temporary("no answer".to_owned())));
    let (mx_cache, _) = MxCache::new(resolver.clone());
    assert!(mx_cache.answer("a.test").await.is_err());
    resolver.set_answer(mx_records(&[(10, "mx.big.test")]));
    assert!(mx_cache.answer("a.test").await.is_err());
    for _ in 0..2 {
        mx_cache.retry_failures();
        assert!(mx_cache.answer("a.test").await.is_ok());
        assert_eq!(resolver.query_count(), 2);
    }
}
