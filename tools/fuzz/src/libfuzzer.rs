//! Runs a test's target under libFuzzer, the engine of `cargo fuzz`.
//!
//! libFuzzer calls one function per process, but a target is a closure that borrows from its test.
//! So the engine gets a thread of its own, and passes each input to the test's thread.

use std::ffi::{CString, c_char, c_int};
use std::path::Path;
use std::sync::OnceLock;
use std::sync::mpsc::{self, SyncSender};
use std::time::Duration;

use libfuzzer_sys::{fuzz_mutator, fuzz_target, fuzzer_mutate};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use crate::bytes::MAX_BYTES;

/// The largest budget in `docs/limits.md` is 5 s, and test builds are not optimized.
const MAX_TIME: Duration = Duration::from_secs(20);

/// An input, and where to say that the target has returned.
type Job = (Vec<u8>, SyncSender<()>);

type Mutator = Box<dyn Fn(&mut Vec<u8>, &mut StdRng) + Send + Sync>;

static RUN: OnceLock<(Mutator, SyncSender<Job>)> = OnceLock::new();

// The engine's panic hook aborts, even where muster catches the panic of a library.
fuzz_target!(init: drop(std::panic::take_hook()), |input: &[u8]| {
    let (done, returned) = mpsc::sync_channel(1);
    let is_sent = RUN.get().is_some_and(|(_, jobs)| jobs.send((input.to_vec(), done)).is_ok());
    if !is_sent || returned.recv_timeout(MAX_TIME).is_err() {
        eprintln!("the target panicked, or took more than {MAX_TIME:?}");
        // The engine catches the signal, and saves the input.
        std::process::abort();
    }
});

// Few of the engine's own mutations leave a JSON document well-formed.
fuzz_mutator!(|data: &mut [u8], size: usize, max_size: usize, seed: u32| {
    let mut random = StdRng::seed_from_u64(seed.into());
    let Some((mutate, _)) = RUN.get().filter(|_| random.random()) else {
        return fuzzer_mutate(data, size, max_size);
    };
    let mut input = data[..size].to_vec();
    mutate(&mut input, &mut random);
    input.truncate(max_size);
    data[..input.len()].copy_from_slice(&input);
    input.len()
});

/// Adds the corpus to `$MUSTER_FUZZ_DIR`, and fuzzes with the options in `$MUSTER_FUZZ_OPTIONS`.
/// The engine ends the process.
pub(crate) fn run(corpus: &[Vec<u8>], mutate: Mutator, mut target: impl FnMut(&[u8])) {
    let dir = std::env::var("MUSTER_FUZZ_DIR").expect("tests/fuzz sets the directory");
    let inputs = Path::new(&dir).join("corpus");
    std::fs::create_dir_all(&inputs).expect("the directory is writable");
    for (index, input) in corpus.iter().enumerate() {
        std::fs::write(inputs.join(format!("seed-{index}")), input).expect("the input is written");
    }
    let mut arguments = vec![
        "fuzz".to_owned(),
        inputs.display().to_string(),
        format!("-artifact_prefix={dir}/"),
        format!("-max_len={MAX_BYTES}"),
    ];
    let options = std::env::var("MUSTER_FUZZ_OPTIONS").unwrap_or_default();
    arguments.extend(options.split_whitespace().map(str::to_owned));

    let (jobs, queue) = mpsc::sync_channel(1);
    let is_first = RUN.set((mutate, jobs)).is_ok();
    assert!(is_first, "a process can fuzz only one target");
    std::thread::spawn(move || drive(arguments));
    for (input, done) in queue {
        target(&input);
        let _ = done.send(());
    }
}

#[expect(unsafe_code, reason = "the crate offers the engine only as `main`")]
fn drive(arguments: Vec<String>) {
    type Callback = unsafe extern "C" fn(*const u8, usize) -> c_int;
    unsafe extern "C" {
        fn LLVMFuzzerRunDriver(
            count: &mut c_int,
            values: &mut *const *const c_char,
            callback: Callback,
        ) -> c_int;
        fn LLVMFuzzerTestOneInput(data: *const u8, size: usize) -> c_int;
    }
    let arguments: Vec<_> = arguments.into_iter().flat_map(CString::new).collect();
    let mut count = c_int::try_from(arguments.len()).unwrap_or_default();
    let pointers = arguments.iter().map(|argument| argument.as_ptr());
    let pointers: Vec<_> = pointers.chain([std::ptr::null()]).collect();
    // SAFETY: these are `count` C strings and a null pointer, and they outlive the call.
    let code =
        unsafe { LLVMFuzzerRunDriver(&mut count, &mut pointers.as_ptr(), LLVMFuzzerTestOneInput) };
    std::process::exit(code);
}
