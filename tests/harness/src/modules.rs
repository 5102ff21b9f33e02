//! Records the modules for which the kernel runs `modprobe`.

use std::path::Path;
use std::{fs, process};

/// Returns a trace with a line for each module that the kernel requests during `action`, on behalf of any process.
pub fn module_requests(action: impl FnOnce()) -> String {
    let tracer =
        Path::new("/sys/kernel/tracing/instances").join(format!("module-requests-{}", process::id()));
    fs::create_dir_all(&tracer).expect("a tracer");
    fs::write(tracer.join("events/module/module_request/enable"), "1").expect("the event");
    action();
    let trace = fs::read_to_string(tracer.join("trace")).expect("a trace");
    fs::remove_dir(&tracer).expect("an unused tracer");
    trace
}
