//! The program `hutong-bench`.

fn main() -> std::process::ExitCode {
    hutong_compare::bench::main()
}
