//! The agent check of HAProxy.

use healthcheck::{Agent, AgentReport, Check, Code};

use crate::server::Step::{Drip, Hang, Read, Write};
use crate::server::{Script, serve};

#[tokio::test]
async fn the_first_line_is_the_answer() {
    // (script, payload, code, advice)
    let cases: [(Script, _, _, _); 6] = [
        (&[Write("75%\ndrain\n"), Hang], "", Code::L7Ok, Some("75%")),
        (&[Read, Drip("drain\r"), Hang], "web\n", Code::L7Ok, Some("drain")),
        (&[Write("maint")], "", Code::L7Ok, Some("maint")),
        (&[Write("down#disk\n")], "", Code::L7Status, Some("down")),
        (&[], "", Code::L7Response, None),
        (&[Write("7"), Hang], "", Code::L7Timeout, None),
    ];
    for (script, payload, code, agent_report) in cases {
        let outcome =
            crate::check(serve(script).await, Check::Agent(Agent { payload: payload.into() }), code).await;
        let found = outcome.reply.map(|reply| AgentReport::default().after(reply).to_string());
        assert_eq!((outcome.code, found.as_deref()), (code, agent_report), "{outcome:?}");
    }
}
