//! Two old men, Zhang and Li, meet in a lane many times, over one TCP connection.
//!
//! A meeting has six sentences. Each is a message of its own, in a frame of `duplex`:
//!
//! ```text
//! Zhang asks     吃了没，您吶?             Have you eaten, sir?
//! Li answers     刚吃。                    Just now.
//! Li asks        您这，嘛去？              And where are you off to?
//! Zhang answers  嗨！吃饱了溜溜弯儿。      Oh, a stroll, now that I have eaten.
//! Li asks        有空家里坐坐啊。          Come and sit with us when you have time.
//! Zhang answers  回头去给老太太请安！      I'll be round to pay the old lady my respects!
//! ```
//!
//! Zhang doesn't wait for an answer before he greets again. When Li is greeted, he answers and asks
//! both his questions at once, without waiting for Zhang's answers. Nobody answers a question that
//! he hasn't heard. The receiver checks the length, the serial and every word of each sentence: a
//! request must have the next serial, and an answer must belong to a request that waits for it.
//! `--in-flight` says how many meetings are in progress at the same time. With one, each meeting
//! begins when the one before is complete.
//!
//! **What the clock covers.** First the connection is made, Zhang says how many meetings there will
//! be, and Li agrees. Then Zhang's clock starts, before the first sentence is put into a frame.
//! When Zhang has heard, checked and answered all that Li has to say, he says farewell. Li returns
//! it when he has checked every answer. So when Zhang hears it, all sentences of all meetings have
//! been said, heard and checked on both sides. His clock stops then, one round trip after the last
//! sentence. Li's own clock is shown if he runs alone. It covers the time from his agreement to his
//! farewell.
//!
//! Read the modules in this order: `dialogue` (the words), `hello` (how they agree to meet),
//! `zhang` and `li` (who says what and when, without I/O), `line` (the connection),
//! `executor` and `glommio` (its sockets and timers), `lane` (one process or two).

pub mod cpu;
pub mod dialogue;
pub mod executor;
#[cfg(feature = "glommio")]
mod glommio;
pub mod hello;
pub mod lane;
pub mod li;
pub mod line;
pub mod report;
pub mod zhang;
