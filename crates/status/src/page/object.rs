//! The page of one service, realserver, VIP or node.

use askama::Template;
use strum::VariantArray as _;
use support::events::{Event, Kind};
use support::object::Object;

use super::cards::Cards;
use super::context::Context;
use super::limits::{long, short};
use super::plot::{Chart, Part};
use super::rows::{self, Table};
use crate::Service;
use crate::charts::{BYTES_IN, BYTES_OUT, CHECKS, CONNECTIONS, NEW, OPEN};
use crate::explain::{Explanation, Subject, SubjectKind};
use crate::history::{Annotation, Range, node_name, pool_name, realserver_name};

const MAX_REALSERVERS: usize = 200;
const MAX_EVENTS: usize = 50;

#[derive(Template)]
#[template(path = "page/object.html")]
pub(super) struct ObjectPage<'a> {
    cx: &'a Context<'a>,
    subject: &'a Subject,
    range: Range,
    /// `None` if the object does not exist.
    pub(super) explanation: Option<Explanation<'a>>,
    cards: Cards<'a>,
    charts: Vec<Chart>,
    table: Option<Table<'a>>,
    events: Vec<&'a Event>,
}

impl<'a> ObjectPage<'a> {
    pub(super) fn new(cx: &'a Context<'a>, subject: &'a Subject, range: Range) -> Self {
        let mut explanation = cx.status.explain(subject, cx.now);
        if let Some(explanation) = &mut explanation
            && let Some((service, realserver)) = cx.realserver(&subject.name)
        {
            if !cx.deliveries.lacks_counters(service) {
                explanation.facts.push(("conn/s".to_owned(), rows::rate(realserver)));
            }
            explanation.facts.push(("downtime".to_owned(), rows::downtime(realserver)));
        }
        let service = explanation.as_ref().and_then(|explanation| explanation.service);
        let concerns = cx.status.concerns(subject);
        Self {
            cx,
            subject,
            range,
            explanation,
            cards: Cards::new(cx, |symptoms, _| symptoms.iter().any(|symptom| concerns(&symptom.object))),
            charts: charts(cx, subject, service, range, concerns),
            table: service
                .map(|service| Table::new(cx, service, service.realservers.iter(), MAX_REALSERVERS)),
            events: cx
                .events
                .iter()
                .filter(|event| subject.includes(&event.object))
                .take(MAX_EVENTS)
                .collect(),
        }
    }

    fn has_action(&self) -> bool {
        let status = self.cx.status;
        let name = &self.subject.name;
        if !self.cx.has_actions {
            return false;
        }
        match self.subject.kind {
            SubjectKind::Service => false,
            SubjectKind::Realserver => true,
            SubjectKind::Vip => status.cluster.is_some() && status.vips.iter().any(|vip| vip.name == *name),
            SubjectKind::Node => self.cx.directors().any(|node| node.name == *name),
        }
    }
}

fn charts(
    cx: &Context<'_>,
    subject: &Subject,
    service: Option<&Service>,
    range: Range,
    concerns: impl Fn(&Object) -> bool,
) -> Vec<Chart> {
    let window = cx.window(range);
    let name = subject.name.as_str();
    let is_relevant = |event: &Annotation| {
        concerns(&event.object)
            || matches!(event.kind, Kind::Applied | Kind::QuorumLost | Kind::QuorumGained)
            || (subject.kind == SubjectKind::Node && matches!(event.object, Object::Vip(_)))
    };
    let chart = |metric, parts: &[Part<'_>]| Chart::new(&window, metric, parts, is_relevant);

    let subject_part = vec![Part::new(name, name.to_owned())];
    let parts = match subject.kind {
        SubjectKind::Realserver => {
            return vec![chart(CONNECTIONS, &subject_part), chart(CHECKS, &subject_part)];
        }
        SubjectKind::Service => subject_part,
        SubjectKind::Node => vec![Part::new(name, node_name(name))],
        SubjectKind::Vip => {
            let services = cx.status.services.iter().filter(|service| service.has_vip(name));
            services.map(|service| Part::new(&service.name, service.name.clone())).collect()
        }
    };
    if parts.is_empty() || !cx.has_services() {
        return Vec::new();
    }

    let mut charts = vec![chart(NEW, &parts)];
    if let Some(service) = service {
        let shares: Vec<_> = service
            .realservers
            .iter()
            .map(|realserver| Part::new(&realserver.name, realserver_name(name, &realserver.name)))
            .collect();
        charts.push(chart(OPEN, &[Part::new(name, pool_name(name))]));
        charts.push(chart(CONNECTIONS, &shares).by("realserver"));
    }
    charts.push(chart(BYTES_IN, &parts));
    // Replies pass the director only with NAT.
    let replies = chart(BYTES_OUT, &parts);
    if !replies.is_flat() {
        charts.push(replies);
    }
    charts
}
