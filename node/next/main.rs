//! `mtad-next`: `mtad` with a newer version and one additional format. Tests use it as the target
//! of a cluster upgrade.

#[path = "../src/main.rs"]
mod mtad;

fn main() -> std::process::ExitCode {
    convoy_base::next_release::simulate();
    mtad::main()
}
