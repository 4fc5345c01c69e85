//! Pinning threads to CPUs.

use hutong_node::os::host::pin_thread;

/// Pins the calling thread, if a CPU is given. The arguments have already been checked, so this
/// process may use that CPU.
pub fn pin(cpu: Option<usize>) {
    let Some(cpu) = cpu else { return };
    if pin_thread(cpu).is_err() {
        eprintln!("hutong-load: can't run on CPU {cpu}; running where the system likes");
    }
}
