//! The device program: a child process that exchanges lines (gateway.md 4).

use std::collections::VecDeque;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::CommandError;

/// Time limit for a response or event.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
/// Events that may wait for their check.
const EVENTS_MAX: usize = 1000;

/// A running device program.
pub(super) struct Program {
    child: Child,
    input: ChildStdin,
    output: mpsc::Receiver<String>,
    /// Events that arrived before a response.
    events: VecDeque<String>,
}

/// A response: the text after `ok` or `error`.
pub(super) type Response = Result<String, String>;

impl Program {
    /// Starts the program.
    pub(super) fn start(command: &[String]) -> Result<Self, CommandError> {
        let (program, arguments) = command
            .split_first()
            .ok_or_else(|| CommandError::Usage("the device program is missing".into()))?;
        let started = Command::new(program)
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn();
        let mut child = started
            .map_err(|error| CommandError::Usage(format!("cannot run {program:?}: {error}")))?;
        let (Some(input), Some(output)) = (child.stdin.take(), child.stdout.take()) else {
            return Err(CommandError::Usage(format!(
                "{program:?} has no standard input or output"
            )));
        };
        let (lines, received) = mpsc::channel(EVENTS_MAX);
        // Ends when the program closes its output, or when nobody reads the lines any more.
        std::thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                if lines.blocking_send(line).is_err() {
                    return;
                }
            }
        });
        Ok(Self { child, input, output: received, events: VecDeque::new() })
    }

    /// Sends a command and waits for its response.
    pub(super) async fn ask(&mut self, command: &str) -> Response {
        self.response(command).await?
    }

    /// Sends a command that must be refused. A program that ends or does not respond refuses nothing.
    pub(super) async fn refuses(&mut self, command: &str) -> Result<(), String> {
        match self.response(command).await? {
            Ok(_) => Err("it was accepted".into()),
            Err(_) => Ok(()),
        }
    }

    /// Sends a command. Returns an error if the program does not respond.
    async fn response(&mut self, command: &str) -> Result<Response, String> {
        let line = format!("{command}\n");
        let sent = self.input.write_all(line.as_bytes()).and_then(|()| self.input.flush());
        sent.map_err(|error| error.to_string())?;
        loop {
            let line = self.line().await?;
            match line.split_once(' ').unwrap_or((&line, "")) {
                ("ok", text) => return Ok(Ok(text.to_owned())),
                ("error", text) => return Ok(Err(text.to_owned())),
                _ if self.events.len() < EVENTS_MAX => self.events.push_back(line),
                _ => return Err("the program sends events without end".into()),
            }
        }
    }

    /// Waits for the next event of this kind, and returns the text after it.
    pub(super) async fn event(&mut self, kind: &str) -> Response {
        loop {
            let line = match self.events.pop_front() {
                Some(line) => line,
                None => self.line().await.map_err(|why| format!("no event {kind:?}: {why}"))?,
            };
            if let Some((first, text)) = line.split_once(' ')
                && first == kind
            {
                return Ok(text.to_owned());
            }
        }
    }

    async fn line(&mut self) -> Response {
        match timeout(RESPONSE_TIMEOUT, self.output.recv()).await {
            Ok(Some(line)) => Ok(line),
            Ok(None) => Err("the device program ended".into()),
            Err(_) => Err(format!("no response within {} s", RESPONSE_TIMEOUT.as_secs())),
        }
    }
}

/// Ends the program without a farewell, like a device that loses its power.
impl Drop for Program {
    fn drop(&mut self) {
        // Fails only if it has ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
