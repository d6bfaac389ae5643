//! `mtad-next`: `mtad` built with one additional format version. Tests use it as the target of a
//! cluster upgrade.

#[path = "../src/main.rs"]
mod mtad;

fn main() -> std::process::ExitCode {
    mtad::main()
}
