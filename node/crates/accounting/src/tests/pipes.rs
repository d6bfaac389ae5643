//! Pipes with real programs: each row arrives at least once, and few arrive twice.

use convoy_proto::admin::AcctPipe;
use tokio::time::sleep;

use super::*;

/// A collector whose layout can change, and that can be restarted on the same state.
struct Rig {
    directory: tempfile::TempDir,
    setup: AccountingSetup,
    rows: Arc<FakeOutbox>,
    group: Arc<Group>,
    layout: Arc<Mutex<wire::Layout>>,
    running: Option<(Accounting, oneshot::Sender<()>, JoinHandle<()>)>,
    entries: u64,
}

impl Rig {
    async fn start(script: &str, max_bytes: u64) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut setup =
            AccountingSetup::new(directory.path().into(), directory.path().join("state"));
        Arc::get_mut(&mut setup.shared).unwrap().pipe_max_bytes = max_bytes;
        let (mut machine, state) = (setup.machine(), Memory::default());
        machine.opened(&state).unwrap();
        let group = Arc::new(Group {
            replica: Mutex::new((machine, state, 0)),
            log: Mutex::default(),
            leads: AtomicBool::new(true),
            hangs: AtomicBool::new(false),
            lose_response_every: AtomicU64::new(0),
        });
        let (rows, layout) = Default::default();
        let mut rig = Self { directory, setup, rows, group, layout, running: None, entries: 0 };
        rig.configure(script, &["type", "rcpt"]);
        rig.restart().await;
        rig
    }

    /// The script's `$0` is its output file.
    fn configure(&self, script: &str, columns: &[&str]) {
        let out = self.directory.path().join("out").display().to_string();
        let names = columns.iter().map(ToString::to_string).collect();
        self.layout.lock().files = vec![wire::AcctFile {
            command: vec!["/bin/sh".into(), "-c".into(), script.into(), out],
            records: vec![wire::Columns { r#type: "d".into(), names }],
            write_timeout_ms: 3000,
            ..wire::AcctFile::default()
        }];
    }

    async fn stop(&mut self) {
        if let Some((accounting, _shut, server)) = self.running.take() {
            accounting.stop().await;
            server.abort();
        }
    }

    async fn restart(&mut self) {
        self.stop().await;
        let (layout, address) = (Arc::clone(&self.layout), Address(Mutex::new(None), 1.into()));
        let address = Arc::new(address);
        let accounting = Accounting::start_with(
            &self.setup,
            Arc::clone(&self.rows) as _,
            Arc::clone(&self.group) as _,
            Arc::new(move || Arc::new(layout.lock().clone())),
            Arc::clone(&address) as _,
            Arc::new(NoWebhooks),
        );
        let (shut, server) = serve(&accounting, &address).await;
        self.running = Some((accounting, shut, server));
    }

    /// Records rows, and returns their lines.
    async fn add(&mut self, count: u16) -> Vec<String> {
        self.entries += 1;
        self.rows.add(partition(0), self.entries, count);
        timeout(LONG, self.running.as_ref().unwrap().0.drain()).await.unwrap();
        (0..count).map(|n| format!("d,{}.{}.{n}", partition(0), self.entries)).collect()
    }

    fn touch(&self, suffix: &str) {
        std::fs::write(self.directory.path().join(format!("out{suffix}")), "").unwrap();
    }

    fn output(&self) -> Vec<String> {
        let text = std::fs::read_to_string(self.directory.path().join("out")).unwrap_or_default();
        text.lines().map(str::to_owned).collect()
    }

    fn taken(&self) -> Vec<String> {
        self.output().into_iter().filter(|line| line.starts_with("d,")).collect()
    }

    async fn until(&self, is_wanted: impl Fn(&AcctPipe) -> bool) -> AcctPipe {
        let status = || self.running.as_ref().unwrap().0.pipes();
        for _ in 0..3000 {
            if let Some(pipe) = status().into_iter().find(&is_wanted) {
                return pipe;
            }
            sleep(Duration::from_millis(10)).await;
        }
        panic!("{:?} {:?}", status(), self.output());
    }

    async fn until_taken(&self, last: &String) -> AcctPipe {
        self.until(|_| self.taken().contains(last)).await
    }
}

const COPY: &str = "exec cat >> \"$0\"";

#[tokio::test(flavor = "multi_thread")]
async fn a_program_gets_the_header_each_row_of_a_burst_once_and_the_end_of_its_input() {
    let mut rig = Rig::start("cat >> \"$0\"; echo end >> \"$0\"", u64::MAX).await;
    let rows = rig.add(30_000).await;
    rig.until(|pipe| pipe.waiting_rows == 0).await;
    rig.stop().await;
    assert_eq!(rig.output(), [&["type,rcpt".to_owned()], &rows[..], &["end".to_owned()]].concat());
    rig.restart().await;
    let more = rig.add(1).await;
    rig.until_taken(&more[0]).await;
    assert_eq!(rig.taken(), [rows, more].concat());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_program_continues_after_a_restart() {
    let slow =
        "while read -r row; do echo \"$row\" >> \"$0\"; [ -e \"$0.fast\" ] || sleep 0.2; done";
    let mut rig = Rig::start(slow, u64::MAX).await;
    let rows = rig.add(500).await;
    rig.until_taken(&rows[0]).await;
    rig.stop().await;
    assert!(rig.taken().len() < 100);
    rig.touch(".fast");
    rig.restart().await;
    rig.until_taken(&rows[499]).await;
    assert_eq!(rig.taken(), rows);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_program_gets_again_what_it_may_not_have_handled() {
    for (failure, error, repeats) in [
        ("exit 0", "exit status: 0", 0),
        ("exit 3", "exit status: 3", 1),
        ("kill -9 $$", "SIGKILL", 1),
        ("exec sleep 60", "did not read", 1),
        ("exec sleep 60 <&-", "did not read", 1),
        // What it has read into a buffer dies with it.
        ("head -c 300 > /dev/null; exit 0", "exit status: 0", 1),
    ] {
        let script = format!(
            "read -r header; [ -e \"$0\" ] && {COPY}; read -r row; echo \"$row\" > \"$0\"; {failure}"
        );
        let mut rig = Rig::start(&script, u64::MAX).await;
        let rows = rig.add(8000).await;
        let status = rig.until_taken(&rows[7999]).await;
        let mut taken = rig.taken();
        assert!(taken.len() <= rows.len() + repeats, "{failure}");
        taken.dedup();
        assert!(taken == rows, "{failure}");
        assert!(status.running && status.last_error.contains(error), "{status:?}");
        assert_eq!((status.command.as_str(), status.lost_rows), ("/bin/sh ...", 0));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_on_which_the_program_fails_waits_without_stopping_the_others() {
    let script = "while read -r row; do case $row in *.1.3?) [ -e \"$0.fixed\" ] || exit 1;; esac; \
                  echo \"$row\" >> \"$0\"; done";
    let mut rig = Rig::start(script, u64::MAX).await;
    let rows = rig.add(10).await;
    rig.until_taken(&rows[9]).await;
    assert!(!rig.taken().contains(&rows[3]));
    rig.touch(".fixed");
    rig.until_taken(&rows[3]).await;
    assert!(rows.iter().all(|row| rig.taken().contains(row)));
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_rows_outlast_changes_of_the_section() {
    let mut rig = Rig::start("exit 1", u64::MAX).await;
    let old = rig.add(3).await;
    rig.until(|pipe| pipe.failures > 0 && pipe.waiting_rows == 3).await;
    let gated = format!("[ -e \"$0.open\" ] && {COPY}");
    rig.configure(&gated, &["type", "rcpt"]);
    rig.restart().await;
    rig.add(0).await;
    rig.until(|_| rig.setup.shared.applied_state().layout.files[0].command[2] == gated).await;
    rig.layout.lock().files.clear();
    rig.until(|pipe| pipe.is_removed && pipe.waiting_rows == 3).await;
    rig.configure(&gated, &["type", "jobId", "rcpt"]);
    let new = rig.add(1).await[0].replacen(',', ",,", 1);
    rig.touch(".open");
    rig.until_taken(&new).await;
    let expected = [&["type,rcpt".to_owned()], &old[..], &["type,jobId,rcpt".to_owned(), new]];
    assert_eq!(rig.output(), expected.concat());
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_size_limit_drops_rows() {
    let mut rig = Rig::start(&format!("[ -e \"$0.open\" ] && {COPY}"), 1000).await;
    let rows = rig.add(200).await;
    let status = rig.until(|pipe| pipe.lost_rows > 0 && !pipe.running).await;
    assert_eq!(status.lost_rows + status.waiting_rows, 200);
    assert!((980..=1000).contains(&status.backlog.unwrap().bytes) && status.last_loss_ms > 0);
    rig.touch(".open");
    rig.until_taken(&rows[199]).await;
    assert_eq!(rig.taken(), rows[status.lost_rows as usize..]);
}
