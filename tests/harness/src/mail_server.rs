//! A mail server that records what it accepts.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{Ipv6Addr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use crate::network::Node;

#[derive(Clone, Debug, Default)]
pub struct Mail {
    /// The commands `MAIL` and `RCPT` that the server has accepted.
    pub envelope: String,
    pub subject: String,
    /// Headers and body.
    pub text: String,
}

/// Runs until the test ends.
pub struct MailServer(Arc<Mutex<Vec<Mail>>>);

impl MailServer {
    pub fn start(node: &Node, port: u16) -> Self {
        Self::refusing(node, port, |_| None)
    }

    /// `refusal` returns the answer to a command, unless that is accepted.
    pub fn refusing(
        node: &Node,
        port: u16,
        refusal: impl Fn(&str) -> Option<&'static str> + Send + 'static,
    ) -> Self {
        let listener = node.enter(|| TcpListener::bind((Ipv6Addr::UNSPECIFIED, port))).expect("a free port");
        let mails = Arc::<Mutex<Vec<Mail>>>::default();
        let received = Arc::clone(&mails);
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                // Clients may disconnect early.
                drop(serve(stream, &refusal, &received));
            }
        });
        Self(mails)
    }

    pub fn mails(&self) -> Vec<Mail> {
        self.0.lock().unwrap().clone()
    }

    pub fn subjects(&self) -> Vec<String> {
        self.mails().into_iter().map(|mail| mail.subject).collect()
    }
}

fn serve(
    mut stream: TcpStream,
    refusal: impl Fn(&str) -> Option<&'static str>,
    mails: &Mutex<Vec<Mail>>,
) -> io::Result<()> {
    let mut lines = BufReader::new(stream.try_clone()?).lines().map_while(Result::ok);
    let mut answer = |text: &str| stream.write_all(format!("{text}\r\n").as_bytes());
    answer("220 station")?;
    let mut envelope = String::new();
    while let Some(command) = lines.next() {
        if let Some(refusal) = refusal(&command) {
            answer(refusal)?;
            continue;
        }
        if command == "DATA" {
            answer("354 go on")?;
            let text: Vec<String> = lines.by_ref().take_while(|line| line != ".").collect();
            // Long headers continue in the next line.
            let text = text.join("\n").replace("\n ", " ");
            let subject = text.lines().find_map(|line| line.strip_prefix("Subject: ")).unwrap_or_default();
            mails.lock().unwrap().push(Mail {
                envelope: envelope.clone(),
                subject: subject.to_owned(),
                text,
            });
        } else if command.starts_with("MAIL") || command.starts_with("RCPT") {
            envelope += &command;
        }
        answer("250 ok")?;
    }
    Ok(())
}
