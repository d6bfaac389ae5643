//! Tests of the verification of logins under load.

use futures_util::FutureExt as _;
use futures_util::future::join_all;

use super::*;

/// `htpasswd -B` of "correct horse".
const HASH: &str = "$2y$05$BkaJjn8Czv4fbchptQe5rOgMTYo.OMsZcZY3m4c9gsmyF88J3AVDm";
const CLIENT: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));

struct Site {
    logins: Logins,
    config: Config,
    failures: AuthFailures,
}

impl Site {
    /// A node with the replicated user ann, and one worker for which `waiting` logins may wait.
    fn new(waiting: usize) -> Self {
        let directory = Directory::default();
        directory.insert(User { name: "ann".to_owned(), ..User::default() }, HASH);
        let logins = Logins { directory, verifier: Verifier::new(1, waiting) };
        Self { logins, config: Config::from_text("").unwrap(), failures: AuthFailures::default() }
    }

    async fn log_in(&self, user: &str, password: &str) -> Option<FailureKind> {
        self.log_in_from(CLIENT, user, password).await
    }

    async fn log_in_from(&self, client: IpAddr, user: &str, password: &str) -> Option<FailureKind> {
        let password = password.to_owned().into();
        let credentials = &Credentials::Password { user: user.to_owned(), password };
        let rate = self.config.source(client, None, None).max_auth_failure_rate;
        let attempt = Attempt { credentials, client, failures: &self.failures, rate };
        self.logins.verify(&self.config, &attempt).await.err()
    }
}

#[tokio::test]
async fn a_full_queue_defers_only_logins_that_need_a_worker() {
    let site = Site::new(1);
    assert_eq!(site.log_in("ann", "correct horse").await, None);
    let busy = site.logins.verifier.worker(CLIENT).await.unwrap();
    let mut waiting = Box::pin(site.log_in("ann", "wrong"));
    assert!(waiting.as_mut().now_or_never().is_none());
    assert_eq!(site.log_in("ann", "other").await, Some(FailureKind::Unavailable));
    assert_eq!(site.log_in("ann", "correct horse").now_or_never(), Some(None));
    assert_eq!(site.log_in("bob", "wrong").now_or_never(), Some(Some(FailureKind::UnknownUser)));
    drop(busy);
    assert_eq!(waiting.await, Some(FailureKind::Invalid));
}

#[tokio::test]
async fn parallel_guesses_stop_at_the_default_limit() {
    let site = Site::new(100);
    let reasons = join_all((0..50).map(|_| site.log_in("ann", "wrong"))).await;
    let count = |reason| reasons.iter().filter(|found| **found == Some(reason)).count();
    assert_eq!((count(FailureKind::Invalid), count(FailureKind::LockedOut)), (20, 30));
    assert_eq!(site.log_in("ann", "correct horse").await, Some(FailureKind::LockedOut));
}

#[tokio::test]
async fn the_failures_of_other_users_at_an_address_do_not_lock_out_a_valid_login() {
    let site = Site::new(100);
    for (name, revoked) in [("gone", true), ("stale", false)] {
        let user = User { name: name.to_owned(), revoked, ..User::default() };
        site.logins.directory.insert(user, HASH);
    }
    for n in 0..25 {
        for name in ["gone", "stale", &format!("unknown{n}")] {
            assert!(site.log_in(name, "wrong").await.is_some());
        }
    }
    assert_eq!(site.log_in("stale", "correct horse").await, Some(FailureKind::LockedOut));
    assert_eq!(site.log_in("ann", "wrong").await, Some(FailureKind::LockedOut));
    assert_eq!(site.log_in("ann", "correct horse").await, None);
}

#[tokio::test]
async fn a_login_does_not_wait_behind_the_queue_of_another_address() {
    let site = Site::new(10);
    let busy = site.logins.verifier.worker(CLIENT).await.unwrap();
    let mut flood: Vec<_> = (0..10).map(|_| Box::pin(site.log_in("ann", "wrong"))).collect();
    assert!(flood.iter_mut().all(|login| login.now_or_never().is_none()));
    let mut other = Box::pin(site.log_in_from([192, 0, 2, 2].into(), "ann", "correct horse"));
    assert!(other.as_mut().now_or_never().is_none());
    drop(busy);
    assert_eq!(flood.remove(0).await, Some(FailureKind::Invalid));
    assert_eq!(other.await, None);
}

#[tokio::test]
async fn a_remembered_password_ends_with_its_hash() {
    let site = Site::new(1);
    assert_eq!(site.log_in("ann", "correct horse").await, None);
    let ann = User { name: "ann".to_owned(), ..User::default() };
    let directory = &site.logins.directory;
    directory.insert(User { revoked: true, ..ann.clone() }, HASH);
    assert_eq!(site.log_in("ann", "correct horse").await, Some(FailureKind::Revoked));
    directory.insert(User { source: "gone".to_owned(), ..ann.clone() }, HASH);
    assert_eq!(site.log_in("ann", "correct horse").await, Some(FailureKind::Unavailable));
    directory.insert(ann, PasswordHash::new("new").unwrap().as_str().to_owned());
    assert_eq!(site.log_in("ann", "correct horse").await, Some(FailureKind::Invalid));
    assert_eq!(site.log_in("ann", "new").await, None);
}

#[tokio::test]
async fn the_configuration_takes_precedence() {
    let mut site = Site::new(1);
    let stored = site.logins.directory.get::<User>("ann").unwrap();
    assert!(site.logins.renew(&site.config, &stored).is_some());
    site.config = Config::from_text("<smtp-user ann>\npassword own\n</smtp-user>").unwrap();
    assert!(site.logins.renew(&site.config, &stored).is_none());
    assert_eq!(site.log_in("ann", "correct horse").await, Some(FailureKind::Invalid));
    assert_eq!(site.log_in("ann", "own").await, None);
}
