//! The runner, with shell scripts as the operator's program.

use std::fs;
use std::sync::Arc;

use parking_lot::Mutex;
use tempfile::TempDir;

use super::*;

/// A script that runs in `directory`.
fn script(directory: &TempDir, text: &str) -> Program {
    let arguments = ["-c", &format!("cd \"$0\"; {text}"), directory.path().to_str().unwrap()];
    let arguments = arguments.map(str::to_owned).into();
    Program { path: "sh".into(), arguments, timeout: Duration::from_secs(60), retries: 0 }
}

async fn acquire(program: &Program) -> Result<(), CommandError> {
    Runner::default().run(program, Action::Acquire, "news", &[[192, 0, 2, 9].into()]).await
}

fn read(directory: &TempDir, name: &str) -> String {
    fs::read_to_string(directory.path().join(name)).unwrap_or_default()
}

async fn until(condition: impl Fn() -> bool) {
    let waiting = async {
        while !condition() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(Duration::from_secs(60), waiting).await.expect("the condition is met");
}

fn has_ended(pid: &str) -> bool {
    let status = fs::read_to_string(format!("/proc/{}/status", pid.trim()));
    status.map_or(true, |status| status.contains("zombie"))
}

#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A lease on the program's file blocks `execve` like a disk that hangs, for up to 45 seconds.
#[tokio::test]
async fn other_tasks_run_while_the_program_waits_for_the_disk() {
    const HOLD_LEASE: &str = r#"$| = 1; $SIG{IO} = sub { print "O" };
        open(my $file, "<", $ARGV[0]); fcntl($file, 1024, 1) or die $!; print "L"; sleep while 1"#;
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("true");
    assert!(Command::new("cp").arg("/bin/true").arg(&path).status().await.unwrap().success());
    let mut holder = Command::new("perl");
    holder.args(["-e", HOLD_LEASE]).arg(&path).stdout(Stdio::piped()).kill_on_drop(true);
    let mut holder = holder.spawn().unwrap();
    let mut said = holder.stdout.take().unwrap();
    assert_eq!(said.read_u8().await.unwrap(), b'L');

    let began = tokio::time::Instant::now();
    let program = Program { path, ..script(&directory, "") };
    let release = async {
        assert_eq!(said.read_u8().await.unwrap(), b'O');
        holder.kill().await.unwrap();
    };
    tokio::join!(acquire(&program), release).0.unwrap();
    assert!(began.elapsed() < Duration::from_secs(30), "the thread waited for the program");
}

#[tokio::test]
async fn arguments_are_passed_without_a_shell() {
    let directory = TempDir::new().unwrap();
    let program = script(&directory, "printf '%s|' \"$@\" > arguments");
    let addresses = ["192.0.2.9", "2001:db8::9"].map(|text| text.parse().unwrap());
    Runner::default().run(&program, Action::Release, "a $b; c", &addresses).await.unwrap();
    assert_eq!(read(&directory, "arguments"), "release|a $b; c|192.0.2.9|2001:db8::9|");
}

#[tokio::test]
async fn a_failure_is_retried_as_often_as_configured() {
    for (needed, retries, runs, expected) in
        [(1, 1, 1, true), (2, 1, 2, true), (3, 1, 2, false), (2, 0, 1, false)]
    {
        let directory = TempDir::new().unwrap();
        let text = format!("echo >> runs; [ $(wc -l < runs) -ge {needed} ]");
        let result = acquire(&Program { retries, ..script(&directory, &text) }).await;
        assert_eq!((result.is_ok(), read(&directory, "runs").len()), (expected, runs));
    }
    let directory = TempDir::new().unwrap();
    let missing = Program { path: directory.path().join("missing"), ..script(&directory, "") };
    assert!(matches!(acquire(&missing).await, Err(CommandError::Io(_))));
}

#[tokio::test]
async fn a_timeout_and_a_cancellation_kill_the_programs_children() {
    for is_cancelled in [false, true] {
        let directory = TempDir::new().unwrap();
        let program = script(&directory, "sleep 300 & echo $! > child; wait");
        let running = tokio::spawn(async move { acquire(&program).await });
        until(|| read(&directory, "child").ends_with('\n')).await;
        assert!(!has_ended(&read(&directory, "child")));
        if is_cancelled {
            running.abort();
        } else {
            tokio::time::pause();
            assert!(matches!(running.await, Ok(Err(CommandError::TimedOut(_)))));
            tokio::time::resume();
        }
        until(|| has_ended(&read(&directory, "child"))).await;
    }
}

#[tokio::test]
async fn a_process_that_keeps_the_output_open_does_not_delay_success() {
    let directory = TempDir::new().unwrap();
    let program = script(&directory, "touch stay; while [ -e stay ]; do sleep 0.1; done &");
    acquire(&program).await.unwrap();
}

#[tokio::test]
async fn output_is_logged_up_to_a_limit() {
    let (log, directory) = (Log::default(), TempDir::new().unwrap());
    let writer = log.clone();
    let subscriber = tracing_subscriber::fmt().with_writer(move || writer.clone()).finish();
    let _guard = tracing::subscriber::set_default(subscriber);
    acquire(&script(&directory, "echo out; printf 'a\\033b' >&2")).await.unwrap();
    acquire(&script(&directory, "seq 100000")).await.unwrap();
    acquire(&script(&directory, "seq -s x 100000")).await.unwrap();
    let text = String::from_utf8(log.0.lock().clone()).unwrap();
    for line in ["out", "a b", "100"] {
        assert!(text.contains(&format!("floating-address-command acquire news: {line}\n")));
    }
    assert_eq!(text.matches("further output is not logged").count(), 2);
    assert!(!text.contains(": 101\n") && text.len() < 3 * OUTPUT_BYTES_MAX);
}

#[tokio::test]
async fn releases_are_limited_and_do_not_delay_acquisitions() {
    let (directory, runner) = (TempDir::new().unwrap(), Arc::new(Runner::default()));
    let program = script(&directory, "echo >> $1; [ $1 = acquire ] || sleep 300");
    let mut releases = tokio::task::JoinSet::new();
    for _ in 0..RUNNING_MAX + 2 {
        let (runner, program) = (runner.clone(), program.clone());
        releases.spawn(async move { runner.run(&program, Action::Release, "a", &[]).await });
    }
    until(|| read(&directory, "release").len() >= RUNNING_MAX).await;
    runner.run(&program, Action::Acquire, "b", &[]).await.unwrap();
    assert_eq!(read(&directory, "release").len(), RUNNING_MAX);
    releases.shutdown().await;
}
