//! The questions that a hub asks an agent, and their answers.
//!
//! A [carrier] is a short-lived work, so it takes whichever transport its cluster uses.

mod answer;
pub mod carrier;
pub mod kept;
mod question;

pub use answer::{Answer, Column, Content, MAX_CONTENT_BYTES, Row, State, UnpackError};
pub use question::{Form, InvalidQuestion, Log, MAX_LOG_LINES, Question};
