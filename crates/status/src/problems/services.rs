//! Finds the problems of services and their realservers.

use config::text::{operand, operands};
use support::object::Object;

use super::{Kind, ProblemList};
use crate::{Health, Path, Realserver, RealserverState, Service, ServiceState, Topic};

impl ProblemList<'_> {
    pub fn services(&mut self, services: &[Service]) {
        for service in services {
            let severity = match service.state {
                ServiceState::Up => Health::Ok,
                ServiceState::Degraded | ServiceState::Panic | ServiceState::Fallback => Health::Degraded,
                ServiceState::Down => Health::Critical,
            };
            if severity > Health::Ok {
                let object = Object::Service(service.name.clone());
                let what = format!("the state is {}: {}", service.state.into_str(), service.reason);
                let command = format!("lvsd explain service {}", operand(&service.name));
                self.add(Topic::Service, severity, object, what, command, service.since);
            }
            for realserver in &service.realservers {
                if realserver.has_failed() {
                    self.failed_realserver(service, realserver);
                }
            }
        }
    }

    fn failed_realserver(&mut self, service: &Service, realserver: &Realserver) {
        let object = Object::realserver(&service.name, &realserver.name);
        let what = format!("the realserver is {}: {}", realserver.state.into_str(), realserver.reason);
        let is_unreachable_through_vip =
            realserver.broken_path().is_some_and(|path| path.check.is_unreachable());
        let command = if is_unreachable_through_vip {
            setup_command(service, realserver)
        } else {
            let name = format!("{}/{}", service.name, realserver.name);
            format!("lvsd explain realserver {}", operand(&name))
        };
        let topic = if realserver.state == RealserverState::Held { Topic::Held } else { Topic::FailedChecks };
        self.add(topic, Health::Degraded, object, what, command, realserver.failed_at());
    }

    /// Reports realservers that get connections although they do not answer this director through the VIP. That proves nothing about
    /// clients: a route or a filter of the realserver may let its answers pass only to them.
    pub fn paths(&mut self, service: &Service) {
        for realserver in &service.realservers {
            if !matches!(realserver.state, RealserverState::Up | RealserverState::Failing) {
                continue;
            }
            let Some(Path { check, .. }) = realserver.broken_path() else { continue };
            let object = Object::realserver(&service.name, &realserver.name);
            let what = format!(
                "the realserver passes its checks, but does not answer through the VIP, so clients may \
                 hang: {} {}",
                check.code, check.detail
            );
            self.degraded(Kind::BrokenPath, object, what, setup_command(service, realserver));
        }
    }
}

fn setup_command(service: &Service, realserver: &Realserver) -> String {
    format!("lvsd realserver setup {}", operands(&[&service.name, &realserver.name]))
}
