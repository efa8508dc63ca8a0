//! Turns a failed read of the page file into an error of the request or task that needed it.
//!
//! An object's bytes are read in dozens of places that cannot fail otherwise. So the failure unwinds
//! without a panic message, and each entry point catches it here.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::task::Poll;

use super::api_error::{ApiError, ApiResult};

struct Unreadable(io::Error);

/// Unwinds to the nearest [`catch`].
pub(crate) fn raise(error: io::Error) -> ! {
    resume_unwind(Box::new(Unreadable(error)))
}

/// Runs `step`, and fails if it could not read an object. A panic continues to unwind.
pub(crate) fn catch<T>(step: impl FnOnce() -> T) -> io::Result<T> {
    catch_unwind(AssertUnwindSafe(step)).map_err(|payload| match payload.downcast::<Unreadable>() {
        Ok(found) => io::Error::other(format!("failed to read the page file: {}", found.0)),
        Err(panic) => resume_unwind(panic),
    })
}

/// Answers 503 if a request could not read an object.
pub(crate) fn guard<T>(
    mut request: Pin<&mut impl Future<Output = ApiResult<T>>>,
) -> impl Future<Output = ApiResult<T>> {
    std::future::poll_fn(move |cx| {
        catch(|| request.as_mut().poll(cx))
            .unwrap_or_else(|error| Poll::Ready(Err(ApiError::unavailable(error))))
    })
}
