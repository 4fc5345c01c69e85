//! The program `hutong-compare`.

fn main() -> std::process::ExitCode {
    hutong_compare::main()
}
